//! The ACL check: the one place that decides whether a user may run a command.
//!
//! The keys and channels of a command are taken from its row once, then each selector checks the whole
//! command. If none allows it, the error names the check that got furthest (channel, then key, then command),
//! as in Redis's `ACLCheckAllUserCommandPerm`.

use super::selector::{Access, ChannelUse, KeyUse, LACKS_DEL, Reason, Selector};
use super::user::User;
use crate::flags::KeyFlags;
use crate::session::{ChannelKind, Subscriptions};
use crate::{Args, Command};
use smallvec::SmallVec;

/// The ACL permissions that a command's arguments need.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Permission {
    /// Those that the flags of its key specifications imply.
    Keys,
    /// Like `Keys`, but read access only with the option GET (SET).
    ReadsWithGet,
    /// Like `Keys`; without a condition it only removes its key (DELEX).
    RemovesOrCompares,
    /// Like `Keys`, but no write access if all its subcommands only read (BITFIELD).
    WritesUnlessGets,
    /// Like `Keys`, and write access if it may take a token, which keeps others from filling (CACHE.GET).
    WritesWithToken,
    /// Like `Keys`, and read access to all keys for the patterns of BY and GET (SORT).
    KeyPatterns,
    /// Like `Keys`, and as a database every number from this argument on.
    DatabasesFrom(u8),
    /// Read or write access, as the command does, to all keys: any of them may have a tag. A command that
    /// writes deletes them, as under `Prefix`.
    AnyKey,
    /// Write access to all keys that begin with argument 1. The command deletes them, so a selector must
    /// allow it by name, or else also allow DEL or UNLINK.
    Prefix,
    /// Permission for DEL or UNLINK too, if argument 2 is DD (FT.DROPINDEX).
    DeletesWithOption,
    /// Every database.
    AllDatabases,
    /// Every database, because the reply may name keys of any.
    ReportsAllDatabases,
    /// Database 0, whichever is selected.
    DatabaseZero,
    /// The store that argument 2 names.
    Store,
    /// The channel in argument 1.
    Channel,
    /// Every argument as a channel.
    Channels,
    /// Every argument as a channel pattern.
    ChannelPatterns,
}

/// A command that is not allowed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Denial {
    /// Which check failed.
    pub reason: Reason,
    /// The denied command name, database, key or channel.
    pub object: Vec<u8>,
    /// The command's full name.
    command: &'static str,
    /// The whole error reply, where Redis has one of its own.
    text: Option<&'static str>,
}

/// Whether a user may run a command with database `db` selected. The caller has already checked its arity.
#[inline]
pub fn check_command(user: &User, db: u8, command: &Command, args: Args<'_>) -> Result<(), Denial> {
    if user.is_unrestricted() { Ok(()) } else { check(user, db, command, args) }
}

fn check(user: &User, db: u8, command: &Command, args: Args<'_>) -> Result<(), Denial> {
    let keys = keys_of(command, args);
    let channels = channels_of(command, args);
    let mut worst = (Reason::Command, 0);
    for selector in user.all_selectors() {
        match selector.check(db, command, args, &keys, &channels) {
            // A selector without keys may allow the command, but opens no database to it.
            Ok(()) if !may_see_report(user, command) => worst = worst.max((Reason::Database, 0)),
            Ok(()) => return check_patterns(user, db, command, args),
            Err(found) => worst = worst.max(found),
        }
    }
    if worst == LACKS_DEL {
        return Err(Denial { reason: Reason::Command, object: b"del".to_vec(), command: "del", text: None });
    }
    let (reason, at) = worst;
    let object = match reason {
        Reason::Command | Reason::Auth => command.name.as_bytes().to_vec(),
        Reason::Database if command.permission == Permission::AllDatabases => b"*".to_vec(),
        Reason::Database if command.permission == Permission::ReportsAllDatabases => b"*".to_vec(),
        Reason::Database if command.permission == Permission::DatabaseZero => b"0".to_vec(),
        Reason::Key if command.permission == Permission::AnyKey => b"*".to_vec(),
        Reason::Key if command.permission == Permission::Prefix => [args.at(1), b"*"].concat(),
        Reason::Database if at == 0 => db.to_string().into_bytes(),
        Reason::Database | Reason::Key | Reason::Channel => args.get(at).unwrap_or_default().to_vec(),
    };
    Err(Denial { reason, object, command: command.name, text: None })
}

/// Whether a user may learn the key names in the reply of a command that names no key itself.
fn may_see_report(user: &User, command: &Command) -> bool {
    match command.permission {
        Permission::ReportsAllDatabases => !user.is_limited_to_databases(),
        Permission::DatabaseZero => user.may_use_database(0),
        _ => true,
    }
}

/// BY and GET of SORT read keys that the arguments do not name, so they need read access to all keys.
fn check_patterns(user: &User, db: u8, command: &Command, args: Args<'_>) -> Result<(), Denial> {
    let reads_all = |selector: &Selector| {
        selector.reads_all_keys() && selector.check(db, command, args, &[], &[]).is_ok()
    };
    if command.permission != Permission::KeyPatterns || user.all_selectors().any(reads_all) {
        return Ok(());
    }
    let mut at = 2;
    while at < args.len() {
        let text = match () {
            () if args.is(at, "limit") => {
                at += 3;
                continue;
            }
            () if args.is(at, "by") && args.get(at + 1).is_some_and(|pattern| pattern.contains(&b'*')) => {
                "ERR BY option of SORT denied due to insufficient ACL permissions."
            }
            () if args.is(at, "get") => "ERR GET option of SORT denied due to insufficient ACL permissions.",
            () => {
                at += if args.is(at, "by") || args.is(at, "store") { 2 } else { 1 };
                continue;
            }
        };
        let object = args.get(at + 1).unwrap_or_default().to_vec();
        return Err(Denial { reason: Reason::Key, object, command: command.name, text: Some(text) });
    }
    Ok(())
}

fn keys_of(command: &Command, args: Args<'_>) -> SmallVec<KeyUse, 4> {
    let mut keys = SmallVec::new();
    command
        .keys_with_flags(args)
        .for_each(|(index, flags)| keys.push((index, access_of(command, args, flags))));
    keys
}

/// The access that a key needs; for some commands it depends on the arguments.
fn access_of(command: &Command, args: Args<'_>, flags: KeyFlags) -> Access {
    let mut access = Access::of(flags);
    match command.permission {
        Permission::ReadsWithGet => access.read = crate::string::set::has_get(args),
        Permission::WritesUnlessGets => access.write = !only_reads(args),
        Permission::WritesWithToken => access.write = crate::string::cache::wants_token(args),
        _ => {}
    }
    access
}

/// Whether a BITFIELD has nothing but well-formed GET and OVERFLOW (Redis's `bitfieldGetKeys`).
pub(crate) fn only_reads(args: Args<'_>) -> bool {
    let mut at = 2;
    while at < args.len() {
        let more = args.len() - at - 1;
        at += match () {
            () if args.is(at, "get") && more >= 2 => 3,
            () if args.is(at, "overflow") && more >= 1 => 2,
            () => return false,
        };
    }
    true
}

/// The channels that a command publishes or subscribes to. Unsubscribing needs no permission.
fn channels_of(command: &Command, args: Args<'_>) -> Vec<ChannelUse> {
    match command.permission {
        Permission::Channel => vec![(1, false)],
        Permission::Channels => (1..args.len()).map(|index| (index, false)).collect(),
        Permission::ChannelPatterns => (1..args.len()).map(|index| (index, true)).collect(),
        _ => Vec::new(),
    }
}

/// Whether a connection must be closed because `user` may no longer use one of its subscriptions.
pub fn outlives_subscriptions(user: &User, subscriptions: &Subscriptions) -> bool {
    let allows = |name: &[u8], is_pattern| user.all_selectors().any(|it| it.allows_channel(name, is_pattern));
    [ChannelKind::Channel, ChannelKind::Pattern, ChannelKind::Shard]
        .into_iter()
        .all(|kind| subscriptions.names(kind).iter().all(|name| allows(name, kind == ChannelKind::Pattern)))
}

/// Whether an argument of a command is, or may be, a secret that must not be logged.
pub fn is_secret(command: &Command, args: Args<'_>, index: usize) -> bool {
    (command.is_secret)(args, index)
}

impl Denial {
    /// The error of a command that was refused (`NOPERM ...`).
    pub fn error(&self, user: &User) -> String {
        if let Some(text) = self.text {
            return text.to_owned();
        }
        match self.reason {
            Reason::Command | Reason::Auth => format!("NOPERM {}", self.explain(user)),
            Reason::Database => {
                // By these words the adapters tell a cluster that has returned empty from a mistake in the rules.
                let cause = user.missing_store().map(|store| format!(": no such store '{store}'"));
                format!("NOPERM No permissions to access database{}", cause.unwrap_or_default())
            }
            Reason::Key => "NOPERM No permissions to access a key".to_owned(),
            Reason::Channel => "NOPERM No permissions to access a channel".to_owned(),
        }
    }

    /// What `ACL DRYRUN` answers.
    pub fn explain(&self, user: &User) -> String {
        let name = String::from_utf8_lossy(user.name());
        let object = String::from_utf8_lossy(&self.object);
        match self.reason {
            Reason::Command | Reason::Auth => {
                format!("User {name} has no permissions to run the '{}' command", self.command)
            }
            Reason::Database => format!("User {name} has no permissions to access database {object}"),
            Reason::Key => format!("User {name} has no permissions to access the '{object}' key"),
            Reason::Channel => format!("User {name} has no permissions to access the '{object}' channel"),
        }
    }

    /// The error for a command that was denied inside a script.
    pub fn error_in_script(&self, user: &User) -> String {
        let text = self.error(user);
        if self.is_found_late() {
            return text;
        }
        format!("ERR ACL failure in script: {}", text.strip_prefix("NOPERM ").unwrap_or(&text))
    }

    /// Whether Redis finds it only as the command runs, and so queues that in a MULTI.
    pub fn is_found_late(&self) -> bool {
        self.text.is_some()
    }

    /// The error in EXEC of a command that was allowed when it was queued.
    pub fn error_in_exec(&self) -> String {
        if let Some(text) = self.text {
            return text.to_owned();
        }
        let reason = match self.reason {
            Reason::Command => "no permission to execute the command or subcommand",
            Reason::Database => "no permission to access the database",
            Reason::Key => "no permission to touch the specified keys",
            Reason::Channel => "no permission to access one of the channels used as arguments to the command",
            Reason::Auth => "no permission",
        };
        format!(
            "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This \
             command is no longer allowed for the following reason: {reason}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(rules: &str, line: &str, expected: &str) {
        let mut user = User::new(b"u", false);
        for rule in rules.split(';') {
            user.apply(rule.as_bytes(), false).expect(rule);
        }
        let argv: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let command = crate::table::find(Args::new(&argv)).expect(line);
        let outcome = check_command(&user, 0, command, Args::new(&argv));
        let text = outcome.map_or_else(|denial| denial.explain(&user), |()| "OK".to_owned());
        assert_eq!(text, expected, "{rules}: {line}");
    }

    #[test]
    fn databases_that_are_selected_or_named() {
        let denied = |db: &str| format!("User u has no permissions to access database {db}");
        for line in ["get a", "dbsize", "scan 0", "flushdb", "watch a", "eval x 0", "move a 1"] {
            check("+@all;~*;&*;db=1", line, &denied("0"));
            check("+@all;~*;db=0,1", line, "OK");
        }
        for line in ["select 2", "move 3 2", "copy 3 4 db 1 db 2", "swapdb 1 2"] {
            check("+@all;~*;db=0,1", line, &denied("2"));
        }
        check("+@all;db=0", "flushall", &denied("*"));
        check("+@all;db=0", "sync", &denied("*"));
        check("+@all;&*;resetdbs", "spublish a b", "OK");
        check("+@all;db=1;(+get ~* db=0)", "get a", "OK");
    }

    #[test]
    fn reports_with_key_names_need_their_databases() {
        let denied = |db: &str| format!("User u has no permissions to access database {db}");
        for line in ["bigkeys", "hotkeys", "hotkeys get", "slowlog get", "commandlog get 1 slow", "acl log"] {
            check("+@all;~*;db=0,1", line, &denied("*"));
            check("+@admin;(+@all ~* db=1)", line, &denied("*"));
            check("+@admin", line, "OK");
            check("+@all;db=1;(+get ~*)", line, "OK");
        }
        check("+@all;~*;db=1", "cluster getkeysinslot 1 1", &denied("0"));
        check("+@all;~*;db=0", "cluster getkeysinslot 1 1", "OK");
    }

    #[test]
    fn keys_by_what_is_done_with_them() {
        let denied = |key: &str| format!("User u has no permissions to access the '{key}' key");
        check("+@all;~a*", "get a1", "OK");
        check("+@all;~a*", "mget a1 b1", &denied("b1"));
        check("+@all;%R~a", "get a", "OK");
        check("+@all;%R~a", "set a 1", &denied("a"));
        check("+@all;%W~a", "set a 1", "OK");
        check("+@all;%W~a", "set a 1 get", &denied("a"));
        check("+@all;%R~a;%W~b", "copy a b", "OK");
        check("+@all;%R~a;%W~b", "copy b a", &denied("b"));
        check("+@all;%R~a", "bitfield a get u8 0", "OK");
        check("+@all;%R~a", "bitfield a set u8 0 1", &denied("a"));
        check("+@all", "exists a", &denied("a"));
        check("+@all;%R~a", "exists a", "OK");
        check("+@all", "ping", "OK");
    }

    #[test]
    fn tags_and_prefixes_reach_no_keys_of_others() {
        let denied = |key: &str| format!("User u has no permissions to access the '{key}' key");
        check("+@all;~a*", "tag.add a t", "OK");
        check("+@all;~a*;%W~*", "tag.keys a 0", &denied("*"));
        check("+@all;~a*;%R~*", "tag.invalidate a", &denied("*"));
        check("+@all;%R~*", "tag.keys a 0", "OK");
        check("+@all;%W~*", "tag.invalidate a", "OK");
        for pattern in ["~ab*", "~a*", "%W~*", "~?b*"] {
            check(&format!("+@all;{pattern}"), "delprefix ab", "OK");
        }
        for pattern in ["~ab", "~abc*", "%R~a*", "~*b", "~a[b*"] {
            check(&format!("+@all;{pattern}"), "delprefix ab", &denied("ab*"));
        }
        check("+@all;~a\\*", "delprefix a*", &denied("a**"));
        check("+@all;%W~a", "set a 1 tags 1 get", "OK");
        check("+@all;%W~a", "set a 1 tags 1 t get", &denied("a"));
    }

    #[test]
    fn keys_that_are_not_named_are_deleted_only_by_users_who_may_delete() {
        const DENIED: &str = "User u has no permissions to run the 'del' command";
        for line in ["ft.dropindex i DD", "delprefix a", "tag.invalidate t"] {
            check("+@all;-@dangerous;-del;-unlink;~*", line, DENIED);
            for rules in ["+@all;-@dangerous;~*", "+@all;-del;~*", "+@all;-unlink;~*", "+@write;~*"] {
                check(rules, line, "OK");
            }
        }
        for rules in ["+@search;~*", "+ft.dropindex;~*"] {
            check(rules, "ft.dropindex i dd", DENIED);
            check(rules, "ft.dropindex i", "OK");
        }
        for rules in ["+delprefix", "+delprefix|a", "+@all;-del;-unlink;+DELPREFIX"] {
            check(&format!("{rules};~*"), "delprefix a", "OK");
        }
        check("+tag.invalidate;~*", "tag.invalidate t", "OK");
        check("+@all;-del;-unlink;~*", "tag.keys t 0", "OK");
    }

    #[test]
    fn following_another_server_replaces_all_databases() {
        for line in ["replicaof host 1", "slaveof host 1", "replicaof no one"] {
            check("+@all;~*;db=0,1", line, "User u has no permissions to access database *");
            check("+@admin", line, "OK");
        }
    }

    #[test]
    fn patterns_of_sort_read_any_key() {
        let denied = |key: &str| format!("User u has no permissions to access the '{key}' key");
        check("+@all;~a", "sort a by w_* get x", &denied("w_*"));
        check("+@all;~a", "sort a limit 0 get get #", &denied("#"));
        check("+@all;~a", "sort_ro a by nosort alpha", "OK");
        check("+@all;%R~*;%W~b", "sort a by w_* store b get #", "OK");
        check("+@all;~*", "sort a get *->f", "OK");
    }

    #[test]
    fn commands_and_channels() {
        let command = |name: &str| format!("User u has no permissions to run the '{name}' command");
        let channel = |name: &str| format!("User u has no permissions to access the '{name}' channel");
        check("~*", "get a", &command("get"));
        check("~*", "config get a", &command("config|get"));
        check("+config|get", "config get a", "OK");
        check("off", "auth x", "OK");
        check("+@all;&news.*", "publish news.a x", "OK");
        check("+@all;&news.*", "subscribe news.a other", &channel("other"));
        check("+@all;&news.*", "psubscribe news.*", "OK");
        check("+@all;&news.*", "psubscribe news.a*", &channel("news.a*"));
        check("+@all;&news.*", "ssubscribe news.a", "OK");
        check("+@all", "unsubscribe other", "OK");
    }

    #[test]
    fn secrets_are_known() {
        let check = |line: &str, secret: &[usize]| {
            let argv: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let (args, command) = (Args::new(&argv), crate::table::find(Args::new(&argv)).expect(line));
            let found: Vec<usize> =
                (0..argv.len()).filter(|index| is_secret(command, args, *index)).collect();
            assert_eq!(found, secret, "{line}");
        };
        check("auth u p", &[1, 2]);
        check("acl setuser u >p", &[2, 3]);
        check("hello 3 auth u p setname n", &[3, 4]);
        check("config set maxmemory 1 requirepass p", &[5]);
        check("get auth", &[]);
    }

    #[test]
    fn one_selector_allows_the_whole_command() {
        check("+get;~a;(+set ~b)", "set b 1", "OK");
        check("+get;~a;(+set ~b)", "set a 1", "User u has no permissions to access the 'a' key");
        check("+get;~a;(+set ~b)", "del a", "User u has no permissions to run the 'del' command");
    }
}
