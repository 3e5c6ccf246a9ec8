//! A selector: one set of a user's permissions. A command runs if any one selector allows all of it.

use super::check::Permission;
use super::databases::Databases;
use super::permitted::Permitted;
use super::rule::{RuleError, has_blanks};
use crate::flags::{Flags, KeyFlags};
use crate::{Args, Command, glob};

/// What may be done with a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Access {
    pub(super) read: bool,
    pub(super) write: bool,
}

impl Access {
    const BOTH: Access = Access { read: true, write: true };

    /// The access that these key flags require. A command that neither reads nor changes the content needs
    /// none (Redis does not count `EXISTS` as a read).
    pub(super) fn of(flags: KeyFlags) -> Access {
        const WRITES: KeyFlags = KeyFlags::INSERT.with(KeyFlags::DELETE).with(KeyFlags::UPDATE);
        Access { read: flags.has(KeyFlags::ACCESS), write: flags.has_any(WRITES) }
    }

    fn covers(self, wanted: Access) -> bool {
        (self.read || !wanted.read) && (self.write || !wanted.write)
    }

    fn with(self, other: Access) -> Access {
        Access { read: self.read || other.read, write: self.write || other.write }
    }
}

/// The argument index of a key, and the access that the command needs to it.
pub(super) type KeyUse = (usize, Access);
/// A channel that a command names, by its index, and whether it is a pattern.
pub(super) type ChannelUse = (usize, bool);

/// Why a selector denies a command that it would allow if it also allowed DEL.
pub(super) const LACKS_DEL: (Reason, usize) = (Reason::Command, 1);

/// What a description is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Form {
    /// For display, as in Redis.
    Shown,
    /// For parsing again. Redis shows `%RW~*` as `~*`, after which it accepts no other pattern.
    Stored,
}

/// Why a selector denies a command, in Redis's order of precedence for the error.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Reason {
    /// The command itself.
    Command,
    /// A database.
    Database,
    /// A key.
    Key,
    /// A failed authentication: only in the log.
    Auth,
    /// A channel.
    Channel,
}

impl Reason {
    /// As `ACL LOG` calls it.
    pub fn name(self) -> &'static str {
        match self {
            Reason::Command => "command",
            Reason::Database => "database",
            Reason::Key => "key",
            Reason::Auth => "auth",
            Reason::Channel => "channel",
        }
    }

    /// The reason of this name.
    pub fn by_name(name: &[u8]) -> Option<Reason> {
        let all = [Reason::Command, Reason::Database, Reason::Key, Reason::Auth, Reason::Channel];
        all.into_iter().find(|reason| reason.name().as_bytes() == name)
    }
}

/// One set of permissions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Selector {
    pub(super) commands: Permitted,
    /// `None`: all databases.
    pub(super) databases: Option<Databases>,
    /// `None`: all keys.
    keys: Option<Vec<(Access, Vec<u8>)>>,
    /// `None`: all channels.
    channels: Option<Vec<Vec<u8>>>,
}

impl Selector {
    /// Allows nothing, except all channels if `acl-pubsub-default` says so.
    pub(super) fn none(all_channels: bool) -> Selector {
        Selector {
            commands: Permitted::none(),
            databases: None,
            keys: Some(Vec::new()),
            channels: if all_channels { None } else { Some(Vec::new()) },
        }
    }

    /// Allows everything.
    pub(super) fn all() -> Selector {
        Selector { commands: Permitted::all(), databases: None, keys: None, channels: None }
    }

    /// Whether nothing at all has to be checked.
    pub(super) fn is_unrestricted(&self) -> bool {
        self.commands.is_all() && self.databases.is_none() && self.keys.is_none() && self.channels.is_none()
    }

    /// Whether it grants keys in every database. One without keys, such as `(+ping)` or the root selector of
    /// a user whose rights are all in other selectors, opens none.
    pub(super) fn opens_all_databases(&self) -> bool {
        self.databases.is_none() && self.keys.as_ref().is_none_or(|keys| !keys.is_empty())
    }

    /// Applies one rule.
    pub(super) fn apply(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        match rule.to_ascii_lowercase().as_slice() {
            b"allkeys" | b"~*" => self.keys = None,
            b"resetkeys" => self.keys = Some(Vec::new()),
            b"allchannels" | b"&*" => self.channels = None,
            b"resetchannels" => self.channels = Some(Vec::new()),
            b"alldbs" => self.databases = None,
            b"resetdbs" => self.databases = Some(Databases::default()),
            [b'd', b'b', b'=', ..] => self.databases = Some(Databases::parse(&rule[3..])?),
            b"allcommands" | b"+@all" => self.commands = Permitted::all(),
            b"nocommands" | b"-@all" => self.commands = Permitted::none(),
            _ => match rule {
                [b'~', pattern @ ..] => return self.add_keys(Access::BOTH, pattern),
                [b'%', rest @ ..] => {
                    let (access, pattern) = access(rest, self.keys.is_none())?;
                    return self.add_keys(access, pattern);
                }
                [b'&', pattern @ ..] => return self.add_channels(pattern),
                [b'+' | b'-', ..] => return self.commands.apply(rule),
                _ => return Err(RuleError::Syntax),
            },
        }
        Ok(())
    }

    fn add_keys(&mut self, access: Access, pattern: &[u8]) -> Result<(), RuleError> {
        let keys = self.keys.as_mut().ok_or(RuleError::AllKeys)?;
        if has_blanks(pattern) {
            return Err(RuleError::Syntax);
        }
        match keys.iter_mut().find(|(_, old)| old == pattern) {
            Some((old, _)) => *old = old.with(access),
            None => keys.push((access, pattern.to_vec())),
        }
        Ok(())
    }

    fn add_channels(&mut self, pattern: &[u8]) -> Result<(), RuleError> {
        let channels = self.channels.as_mut().ok_or(RuleError::AllChannels)?;
        if has_blanks(pattern) {
            return Err(RuleError::Syntax);
        }
        if !channels.iter().any(|old| old == pattern) {
            channels.push(pattern.to_vec());
        }
        Ok(())
    }

    /// Whether the selector may read every key.
    pub(super) fn reads_all_keys(&self) -> bool {
        let reads = |(access, pattern): &(Access, Vec<u8>)| access.read && pattern == b"*";
        self.keys.as_ref().is_none_or(|keys| keys.iter().any(reads))
    }

    /// Whether a command may run; the error is the reason and the index of the denied argument.
    pub(super) fn check(
        &self,
        db: u8,
        command: &Command,
        args: Args<'_>,
        keys: &[KeyUse],
        channels: &[ChannelUse],
    ) -> Result<(), (Reason, usize)> {
        if !command.flags.has(Flags::NO_AUTH) && !self.commands.allows(command, args.get(1)) {
            return Err((Reason::Command, 0));
        }
        if self.lacks_del_for(command, args) {
            return Err(LACKS_DEL);
        }
        if let Some(index) = self.databases.as_ref().and_then(|allowed| allowed.denied(db, command, args)) {
            return Err((Reason::Database, index));
        }
        let arg = |index: usize| args.get(index).unwrap_or_default();
        if let Some((index, _)) = keys.iter().find(|(index, access)| !self.allows_key(arg(*index), *access)) {
            return Err((Reason::Key, *index));
        }
        let write = command.flags.has(Flags::WRITE);
        let prefix = match command.permission {
            Permission::AnyKey => Some(&b""[..]),
            Permission::Prefix => Some(arg(1)),
            _ => None,
        };
        if prefix.is_some_and(|prefix| !self.allows_prefix(prefix, Access { read: !write, write })) {
            return Err((Reason::Key, 1));
        }
        match channels.iter().find(|(index, is_pattern)| !self.allows_channel(arg(*index), *is_pattern)) {
            Some((index, _)) => Err((Reason::Channel, *index)),
            None => Ok(()),
        }
    }

    /// Whether the command deletes keys that it does not name, and the rules have not asked for that.
    fn lacks_del_for(&self, command: &Command, args: Args<'_>) -> bool {
        let needs_del = match command.permission {
            Permission::DeletesWithOption => args.is(2, "dd"),
            Permission::AnyKey | Permission::Prefix => {
                command.flags.has(Flags::WRITE) && !self.commands.names(command)
            }
            _ => false,
        };
        let allows = |name: &str| {
            crate::table::lookup(name.as_bytes()).is_some_and(|row| self.commands.allows(row, None))
        };
        needs_del && !allows("del") && !allows("unlink")
    }

    pub(super) fn allows_key(&self, key: &[u8], wanted: Access) -> bool {
        let Some(patterns) = &self.keys else { return true };
        patterns.iter().any(|(access, pattern)| access.covers(wanted) && glob::matches(pattern, key))
    }

    /// Whether one pattern covers every key with this prefix: it matches the prefix, and ends with a
    /// wildcard.
    pub(super) fn allows_prefix(&self, prefix: &[u8], wanted: Access) -> bool {
        let Some(patterns) = &self.keys else { return true };
        let is_open = |it: &[u8]| it.ends_with(b"*") && !it.ends_with(b"\\*") && !it.contains(&b'[');
        patterns.iter().any(|(access, pattern)| {
            access.covers(wanted) && (pattern == b"*" || is_open(pattern) && glob::matches(pattern, prefix))
        })
    }

    /// A PSUBSCRIBE pattern is allowed only if it literally equals one of the selector's patterns.
    pub(super) fn allows_channel(&self, channel: &[u8], is_pattern: bool) -> bool {
        let Some(patterns) = &self.channels else { return true };
        patterns.iter().any(
            |pattern| {
                if is_pattern { pattern == channel } else { glob::matches(pattern, channel) }
            },
        )
    }

    /// `keys` of `ACL GETUSER`.
    pub(super) fn describe_keys(&self, form: Form) -> Vec<u8> {
        let Some(patterns) = &self.keys else { return b"~*".to_vec() };
        let rules = patterns.iter().map(|(access, pattern)| {
            let prefix: &[u8] = match (access.read, access.write) {
                (true, false) => b"%R~",
                (false, true) => b"%W~",
                _ if form == Form::Stored && pattern == b"*" => b"%RW~",
                _ => b"~",
            };
            [prefix, pattern].concat()
        });
        rules.collect::<Vec<_>>().join(&b' ')
    }

    /// `channels` of `ACL GETUSER`.
    pub(super) fn describe_channels(&self) -> Vec<u8> {
        let Some(patterns) = &self.channels else { return b"&*".to_vec() };
        patterns.iter().map(|pattern| [b"&", &pattern[..]].concat()).collect::<Vec<_>>().join(&b' ')
    }

    /// The whole selector, as `ACL LIST` prints it.
    pub(super) fn describe(&self, form: Form) -> Vec<u8> {
        let mut text = self.describe_keys(form);
        if !text.is_empty() {
            text.push(b' ');
        }
        if self.channels.is_some() {
            text.extend_from_slice(b"resetchannels ");
        }
        let channels = self.describe_channels();
        text.extend_from_slice(&channels);
        if !channels.is_empty() {
            text.push(b' ');
        }
        if let Some(databases) = &self.databases {
            text.extend_from_slice(databases.rule().as_bytes());
            text.push(b' ');
        }
        text.extend_from_slice(&self.commands.describe());
        text
    }
}

/// The letters and the pattern of `%RW~pattern`, without the percent sign.
fn access(rest: &[u8], has_all_keys: bool) -> Result<(Access, &[u8]), RuleError> {
    if has_all_keys {
        return Err(RuleError::AllKeys);
    }
    let mut access = Access { read: false, write: false };
    for (index, letter) in rest.iter().enumerate() {
        match letter.to_ascii_uppercase() {
            b'R' if !access.read => access.read = true,
            b'W' if !access.write => access.write = true,
            b'~' if access.read || access.write => {
                return Ok((access, rest.get(index + 1..).unwrap_or_default()));
            }
            _ => return Err(RuleError::Syntax),
        }
    }
    // Letters without a tilde: the empty pattern, as Redis reads it.
    if access.read || access.write { Ok((access, &[])) } else { Err(RuleError::Syntax) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selector(rules: &str) -> Result<Selector, RuleError> {
        let mut selector = Selector::none(false);
        rules.split_whitespace().try_for_each(|rule| selector.apply(rule.as_bytes()))?;
        Ok(selector)
    }

    #[test]
    fn patterns_are_kept_once_and_described() {
        let check = |rules: &str, expected: &str| {
            let text = selector(rules)
                .map(|selector| String::from_utf8_lossy(&selector.describe(Form::Shown)).into_owned());
            assert_eq!(text.as_deref(), Ok(expected), "{rules}");
        };
        check("", "resetchannels -@all");
        check("~a %R~b %W~b %RW~c %r~d ~a", "~a ~b ~c %R~d resetchannels -@all");
        check("~a allkeys &x &x &y", "~* resetchannels &x &y -@all");
        check("~* resetkeys &x allchannels +@all", "&* +@all");
        check("db=3 DB=2,1,2", "resetchannels db=1,2 -@all");
        check("resetdbs", "resetchannels resetdbs -@all");
        check("db=1 alldbs", "resetchannels -@all");
        assert_eq!(selector("db=1,"), Err(RuleError::Syntax));
        assert_eq!(selector("db=-1"), Err(RuleError::DatabaseRange));
        assert_eq!(selector("~* ~a"), Err(RuleError::AllKeys));
        assert_eq!(selector("~* %Q~a"), Err(RuleError::AllKeys));
        assert_eq!(selector("&* &a"), Err(RuleError::AllChannels));
        assert_eq!(selector("%~a"), Err(RuleError::Syntax));
        assert_eq!(selector("%RR~a"), Err(RuleError::Syntax));
        assert_eq!(selector("nosuch"), Err(RuleError::Syntax));
    }
}
