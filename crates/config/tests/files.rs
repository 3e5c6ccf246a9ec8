//! Configuration files as people write them: TOML, redis.conf with includes, and ACL files.

use config::{Loaded, acl_file};
use std::collections::BTreeMap;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

struct Files(tempfile::TempDir);

impl Files {
    fn new() -> Files {
        Files(tempfile::tempdir().expect("a temporary directory"))
    }

    /// Writes a file, with this directory in place of `^`.
    fn write(&self, name: &str, text: impl AsRef<[u8]>) -> PathBuf {
        let path = self.0.path().join(name);
        let parts: Vec<&[u8]> = text.as_ref().split(|byte| *byte == b'^').collect();
        std::fs::write(&path, parts.join(self.0.path().as_os_str().as_encoded_bytes())).expect("written");
        path
    }
}

fn load(path: &Path) -> Result<Loaded, String> {
    config::load(&[("config".to_owned(), path.display().to_string())], &BTreeMap::new())
        .map_err(|mistakes| mistakes.iter().map(ToString::to_string).collect())
}

fn value(path: &Path, name: &str) -> String {
    load(path).expect("valid").config.directives.get([name]).remove(0).1
}

#[test]
fn values_are_read_as_they_are_meant() {
    let home = std::env::home_dir().expect("a home").join("hc").display().to_string();
    for (text, name, expected) in [
        (&b"maxmemory = 268435456"[..], "maxmemory", "268435456"),
        (b"maxmemory = 0\nmaxmemory-clients = 1_000", "maxmemory-clients", "1000"),
        (b"# f\xfcr\nport=1\nrepl-mptcp = 9", "port", "1"),
        (b"dir = '~/hc'", "dir", &home),
        (b"tls-auth-clients = false", "tls-auth-clients", "no"),
        (b"unixsocketperm = 0o770", "unixsocketperm", "770"),
        (b"bind = ['127.0.0.1', '-::1']", "bind", "127.0.0.1 -::1"),
        (b"\xef\xbb\xbf# it's f\xfcr\r\n PORT\t1\r\n", "port", "1"),
        (b"# a\rport 1\r", "port", "1"),
        (b"\xff\xfeh\0z\0 \x007\0", "hz", "7"),
        (br#"requirepass "a \x41\"\t#=""#, "requirepass", "a A\"\t#="),
        (br"requirepass 'a\'\n'", "requirepass", r"a'\n"),
        (b"appendonly yes\nsave 1 1\nsave ''\nsave 2 2\nsave 3 3", "save", "2 2 3 3"),
        (b"save 60 1", "save", "60 1"),
        (b"port 1", "save", "3600 1 300 100 60 10000"),
        (b"port = 1", "save", ""),
        (b"# nothing", "save", ""),
        (b"logfile a.log\ndir /data", "logfile", "/data/a.log"),
        (b"replicaof no one\ncommandlog-slow-execution-max-len 5", "slowlog-max-len", "5"),
    ] {
        assert_eq!(value(&Files::new().write("a.conf", text), name), expected, "{}", text.escape_ascii());
    }
}

#[test]
fn mistakes_name_their_cause_and_no_secret() {
    for (text, cause) in [
        (&b"requirepass = 'hush\xfc'"[..], "not UTF-8"),
        (b"\nrequirepass \"hush", "a.conf:2:1: unbalanced quotes"),
        (b"requirepass hush # mine", "takes one value"),
        (b"requirepass = 271828", "a string in quotes"),
        (b"cluster-secret = 3.271828", "a string in quotes"),
        (b"requirepass", "needs a value"),
        (b"hz 1\nrequirepass=hush", "without `=`"),
        (b"user a \">hush nopass\"", "a rule with a space"),
        (b"prot 1", "did you mean 'port'"),
        (b"rename-command CONFIGS hush", "CONFIGS: there is no such command"),
        (b"rename-command GET hush\nrename-command SET HUSH", "another command has the new name"),
        (b"store a TTL soon", "TTL takes"),
        (b"store a DB 1\nstore b DB 1", "the store a has this name or database"),
        (b"store = ['default DB 2']", "always means database 0"),
        (b"store a\nstore b\ndatabases 255", "too many stores"),
        (b"rename-command GET", "its new name"),
        (b"rename-command = ['GET hush hush']", "one new name"),
        (b"cluster-enabled yes", "`join`"),
        (b"tls-protocols TLSv1.3", "not supported"),
        (b"databases 257", "1 to 256"),
        (b"databases 0", "1 to 256"),
        (b"bind 127.0.0.1 -::*", "requirepass is empty"),
        (b"port 0\nunixsocket s\njoin 127.0.0.1:1", "join needs port or tls-port"),
        (b"shard-port 6379", "shard-port and port are both 6379"),
        (b"port 0\nunixsocket s\nshard-port 0", "shard-port needs port or tls-port"),
        (b"unixsocketperm 680", "octal"),
        (b"include ^/a.conf", "includes itself"),
        (b"include ^/b.conf", "b.conf: No such file"),
    ] {
        let error = load(&Files::new().write("a.conf", text)).expect_err(cause);
        assert!(error.contains(cause) && !error.contains("hush") && !error.contains("271828"), "{error}");
    }
}

#[test]
fn a_store_in_the_environment_keeps_the_rules_and_stores_of_the_file() {
    let files = Files::new();
    let path = files.write("a.conf", "store web MAXMEMORY 1mb TTL 60\nstore jobs DB 1");
    for (variable, expected) in [
        ("web", "web MAXMEMORY 1mb TTL 60\njobs DB 1"),
        ("web ttl 5", "web ttl 5 MAXMEMORY 1mb\njobs DB 1"),
        ("other", "other\nweb MAXMEMORY 1mb TTL 60\njobs DB 1"),
        ("", ""),
    ] {
        let environment = BTreeMap::from([("HYPERCACHE_STORE".to_owned(), variable.to_owned())]);
        let loaded = config::load(&[("config".to_owned(), path.display().to_string())], &environment);
        assert_eq!(loaded.expect(variable).config.directives.get(["store"])[0].1, expected);
    }
}

#[test]
fn surprising_values_get_a_warning() {
    let warnings = |text| load(&Files::new().write("a", text)).expect("valid").warnings.join("\n");
    for text in ["requirepass = '${HUSH}'", "requirepass $HUSH"] {
        assert!(warnings(text).contains("HYPERCACHE_REQUIREPASS") && !warnings(text).contains("HUSH"));
    }
    assert!(warnings("port 1").contains("listens only on"));
    assert_eq!(
        warnings("bind ::1\nsave ''\nrequirepass pa$$\nrepl-mptcp 1\nrepl-mptcp 2\nrdbchecksum yes"),
        "these Redis directives have no effect here: repl-mptcp"
    );
}

#[test]
fn other_nodes_get_an_address_that_they_can_reach() {
    for (bind, expected) in [("127.0.0.1 10.0.0.5", "10.0.0.5"), ("::* *", "0.0.0.0"), ("-::* ::1", "::1")] {
        let config = config::Config::with(&[("bind", bind), ("requirepass", "x")]).expect("valid");
        assert_eq!(config.bind.to_string(), expected);
        assert!(config.is_exposed());
    }
}

#[test]
fn a_secret_from_a_file_keeps_its_carriage_returns() {
    let files = Files::new();
    let path = files.write("secret", "a\rb\r").display().to_string();
    let environment = BTreeMap::from([("HYPERCACHE_REQUIREPASS_FILE".to_owned(), path)]);
    let config = config::load(&[], &environment).expect("valid").config;
    assert_eq!(config.directives.requirepass().expose(), "a\rb");
}

#[test]
fn an_acl_file_may_have_comments() {
    let files = Files::new();
    let path = files.write("a.acl", b"\xef\xbb\xbf# f\xfcr\r\nuser default on >s#\xfc ~* +@all\r\n");
    let directives = load(&files.write("a", "dir ^\naclfile a.acl")).expect("valid").config.directives;
    let users = acl_file::first_users(&directives, Some(&path)).expect("valid");
    assert!(users.authenticate(b"default", b"s#\xfc").is_some());
}

#[test]
fn includes_are_converted_in_order() {
    let files = Files::new();
    files.write("2.inc", "hz 2\nuser b off");
    files.write("1.inc", "hz 1\nport 1\nuser a on >x");
    let (toml, _) =
        config::convert(&files.write("a", "include ^/*.inc\nport 3\nmaxmemory 75%")).expect("valid");
    assert_eq!(
        toml,
        "port = 3\nuser = [\"a on >x\", \"b off\"]\nmaxmemory = \"75%\"\n\
         save = \"3600 1 300 100 60 10000\"\nhz = 2\n"
    );
    assert_eq!(value(&files.write("a.toml", toml), "hz"), "2");
}

#[test]
fn a_rewrite_keeps_everything_else() {
    let files = Files::new();
    let path = files.write("a", b"# f\xfcr\r\nhz 1\r\nHZ 2\r\nrepl-mptcp  9\r\n");
    std::fs::set_permissions(&path, PermissionsExt::from_mode(0o640)).expect("ours");
    let group = || path.metadata().expect("there").gid();
    // Only root may give a file to any group.
    let group_before = chown(&path, None, Some(1)).map_or_else(|_| group(), |()| 1);
    let rewrite = |changes: &[(&str, &str)]| {
        let directives = load(&path).expect("valid").config.directives;
        directives.set_all(changes).expect("valid");
        directives.rewrite_file()
    };
    assert_eq!(rewrite(&[("hz", "3")]), Ok(()));
    assert_eq!(std::fs::read(&path).expect("there"), b"# f\xfcr\r\nhz 3\r\nrepl-mptcp  9\r\n");
    assert_eq!(path.metadata().expect("there").permissions().mode() & 0o777, 0o640);
    assert_eq!(group(), group_before);

    files.write("b", "hz 4\nsave 1 1");
    files.write("a", "appendonly yes\nhz 1\ninclude ^/b");
    let changes = [("hz", "5"), ("save", "2 2"), ("requirepass", "ü \"'\\\nport 1")];
    assert_eq!(rewrite(&changes), Ok(()));
    for (name, expected) in changes {
        assert_eq!(value(&path, name), expected);
    }

    files.write("a", "user default on nopass");
    assert!(rewrite(&[("requirepass", "x")]).expect_err("it would be lost").contains("user default"));
}

#[test]
fn config_set_accepts_the_same_values_as_files() {
    let directives = config::Config::with(&[]).expect("valid").directives;
    assert_eq!(directives.set_all(&[("loglevel", "NOTHING"), ("log-format", "legacy")]), Ok(()));
    assert_eq!(directives.loglevel(), "warning");
}
