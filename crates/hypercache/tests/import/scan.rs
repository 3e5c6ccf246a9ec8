//! `--scan` from a real node: everything arrives, or the import says what did not.

use super::{Import, Process, start_node};

/// Flags of a node that lists no stores, as Redis does not.
const LIKE_REDIS: [&str; 3] = ["--user", "default on nopass ~* &* +@all -stores", "--databases=2"];

fn url(source: &Process, login: &str) -> String {
    format!("redis://{login}127.0.0.1:{}", source.ports[0])
}

/// A node whose store `b` comes after the gap of a dropped one.
fn source_with_a_gap() -> Process {
    let source = start_node(&["--store", "a", "--store", "b"]);
    source.client().check(&[
        ("SET plain 0", "OK"),
        ("STORE DROP a", "OK"),
        ("SELECT b", "OK"),
        ("SET k v", "OK"),
    ]);
    source
}

#[test]
fn a_store_after_a_dropped_one_arrives_or_is_named() {
    let source = source_with_a_gap();
    let scan = |flags: &[&str]| Import::between(&url(&source, ""), start_node(flags), &["--scan"]);
    let mut import = scan(&LIKE_REDIS);
    import.exits(0).check(&[("GET plain", "0"), ("SELECT 1", "OK"), ("GET k", "v")]);
    import.says("the keys of the store b are in database 1");
    scan(&["--databases=32"]).exits(0).check(&[("SELECT 17", "OK"), ("GET k", "v")]);
    let mut import = scan(&[]);
    import.exits(1);
    import.says("store b: the target has no store of this name");

    source.client().check(&[("SELECT b", "OK"), ("SET k v TAGS 1 t CONTENTTYPE a/b", "OK")]);
    let arrived = [("SELECT b", "OK"), ("GET k", "v"), ("TAG.LIST k", "t"), ("OBJECT CONTENTTYPE k", "a/b")];
    scan(&["--store", "b"]).exits(0).check(&arrived);
    let mut import = scan(&LIKE_REDIS);
    import.exits(1).check(&[("SELECT 1", "OK"), ("GET k", "v")]);
    import.says("1 keys arrived without theirs");
}

#[test]
fn a_database_that_the_user_may_not_read_is_named() {
    let source = start_node(&[]);
    source.client().check(&[("ACL SETUSER ann on >pw ~* +@all db=0,5", "OK")]);
    for db in ["3", "5"] {
        source.client().check(&[(&format!("SELECT {db}"), "OK"), ("SET k v", "OK")]);
    }
    let mut import = Import::between(&url(&source, "ann:pw@"), start_node(&[]), &["--scan"]);
    import.exits(1).check(&[("SELECT 5", "OK"), ("GET k", "v")]);
    import.says("database 3: ");
}

#[test]
fn users_that_the_target_lacks_are_named() {
    let source = start_node(&["--user", "ann on >pw ~* +@all", "--user", "bob on >pw"]);
    let scan = |login, node_flags: &[&str], flags: &[&str]| {
        Import::between(&url(&source, login), start_node(node_flags), &[&["--scan"], flags].concat())
    };
    let mut import = scan("", &["--user", "ann on >other"], &[]);
    import.exits(1);
    import.says("lacks 1: bob;");
    scan("", &[], &["--no-users"]).exits(0);
    // The import's own user is no reason to fail.
    let mut import = scan("ann:pw@", &["--user", "bob on >pw"], &[]);
    import.exits(0);
    import.says("lacks 1: ann;");
}
