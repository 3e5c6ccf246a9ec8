//! `hypercache import` from mock primaries into a real node. The servers in their names wrote the RDB files.

#[path = "../support/process.rs"]
#[allow(dead_code, reason = "shared with other tests")]
mod process;
mod scan;
mod source;
#[path = "../support/mod.rs"]
mod support;

use process::Process;
use rustix::process::{Pid, Signal, kill_process};
use source::Source;
use std::fs::File;
use std::process::Child;
use support::{Client, Wait, program, wait};

const EMPTY: &[u8] = b"REDIS0004\xff";

fn start_node(flags: &[&str]) -> Process {
    let node = Process::start("server", "n", None, flags);
    let wait = Wait::begin();
    while Client::connect(node.ports[0]).is_none_or(|mut client| client.ask(&["DBSIZE"]) != "0") {
        assert!(wait.has_time_left(), "{}", node.log());
    }
    node
}

/// A running import and its target.
struct Import {
    node: Process,
    child: Child,
    output: String,
}

impl Import {
    fn start(source: &Source, flags: &[&str]) -> Import {
        Import::between(&format!("redis://127.0.0.1:{}", source.port), start_node(&[]), flags)
    }

    fn between(from: &str, node: Process, flags: &[&str]) -> Import {
        let output = node.file("import", "");
        let file = || File::options().append(true).open(&output).expect("it was just created");
        let to = format!("127.0.0.1:{}", node.ports[0]);
        let mut command = program();
        command.args(["import", from, "--to", &to]).args(flags).env_remove("REDISCLI_AUTH");
        let child = command.stdout(file()).stderr(file()).spawn().expect("the binary runs");
        Import { node, child, output }
    }

    fn output(&self) -> String {
        std::fs::read_to_string(&self.output).expect("it is text")
    }

    #[track_caller]
    fn says(&self, text: &str) {
        let wait = Wait::begin();
        while !self.output().contains(text) {
            assert!(wait.has_time_left(), "no {text:?} in {}", self.output());
        }
    }

    fn interrupt(&mut self) -> &mut Import {
        kill_process(Pid::from_child(&self.child), Signal::INT).expect("a child of ours");
        self
    }

    #[track_caller]
    fn exits(&mut self, code: i32) -> Client {
        assert_eq!(wait(&mut self.child).code(), Some(code), "{}", self.output());
        self.node.client()
    }
}

impl Drop for Import {
    fn drop(&mut self) {
        // It has already ended, unless the test has failed.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn field_ttls_of_valkey_arrive_and_late_renewals_count() {
    let source = Source::start(include_bytes!("valkey-9.1-field-ttls.rdb"));
    // Its expiry time in the snapshot has passed.
    source.write("HPEXPIREAT h 2900000000000 GT FIELDS 1 renewed");
    source.write("RENAME h moved");
    let mut import = Import::start(&source, &[]);
    import.says("caught up:");
    let expected = [("HPEXPIRETIME moved FIELDS 3 kept lasting renewed", "-1 3000000000000 2900000000000")];
    import.interrupt().exits(0).check(&expected);
}

#[test]
fn evictions_are_named_before_the_switch() {
    let source = Source::start(EMPTY);
    (0..30).for_each(|key| source.write(&format!("SETRANGE {key} 999999 x")));
    let flags = ["--maxmemory", "20mb", "--maxmemory-policy", "allkeys-lru", "--compression", "no"];
    let import = Import::between(&format!("redis://127.0.0.1:{}", source.port), start_node(&flags), &[]);
    import.says("has evicted keys");
}

#[test]
fn unsupported_keys_are_reported_and_the_rest_imported() {
    let mut import = Import::start(&Source::start(include_bytes!("redis-8.8-lacking-types.rdb")), &[]);
    import.says("refused: array: it is an array");
    import.says("refused: ring: it is an array");
    import.says("refused: vectors: it is a value of the module type vectorset");
    import.says("incomplete:");
    let expected = [("GET before", "1"), ("LRANGE list 0 -1", "a b"), ("SELECT 1", "OK"), ("GET after", "2")];
    import.interrupt().exits(1).check(&expected);
    assert!(!import.output().contains("caught up"), "{}", import.output());
}

#[test]
fn newer_commands_are_applied_and_a_refusal_takes_back_caught_up() {
    let source = Source::start(EMPTY);
    source.write("MSETEX 2 m 1 n 2 NX PXAT 3000000000000");
    source.write("SET m 5 IFNE ex");
    source.write("XADD s IDMP p i 7-0 a b");
    let mut import = Import::start(&source, &[]);
    import.says("caught up:");
    source.write("ARSET array 0 a");
    import.says("refused: ARSET array");
    import.says("incomplete:");
    let expected = [("MGET m n", "5 2"), ("PEXPIRETIME n", "3000000000000"), ("XRANGE s - +", "7-0 a b")];
    import.interrupt().exits(1).check(&expected);
}

#[test]
fn messages_of_idempotent_producers_are_still_recognised() {
    let source = Source::start(EMPTY);
    source.write("XADD s IDMP p i MAXLEN = 0 9000000000000-1 a b");
    source.write("XADD s IDMPAUTO p 9000000000000-2 a b");
    source.write("XADD s IDMP p long-ago * a b");
    let mut import = Import::start(&source, &[]);
    import.says("caught up:");
    import.interrupt().exits(0).check(&[
        ("XADD s IDMP p i * a b", "9000000000000-1"),
        ("XADD s IDMPAUTO p * a b", "9000000000000-2"),
        ("XRANGE s - +", "9000000000000-2 a b"),
    ]);
}

#[test]
fn refusals_of_one_primary_keep_the_cluster_from_being_caught_up() {
    let [first, second] = Source::cluster();
    (0..150).for_each(|_| second.write("ARSET {a}r 0 a"));
    second.write("VREM {a}v e");
    let mut import = Import::start(&first, &[]);
    for text in ["refused: VREM {a}v", "151 refused", "incomplete:"] {
        import.says(text);
    }
    import.interrupt().exits(1);
    import.says("151 could not be imported");
    assert!(!import.output().contains("caught up"), "{}", import.output());
}

#[test]
fn one_address_imports_a_cluster_and_flushall_spares_other_primaries() {
    let [first, second] = Source::cluster();
    let mut import = Import::start(&first, &["--flush"]);
    import.says("caught up:");
    import.node.client().check(&[("MGET a b", "2 1")]);
    for command in ["SET {b}old 1", "FLUSHALL", "SET {b}new 1"] {
        first.write(command);
    }
    second.write("INCR a");
    import.interrupt().exits(0).check(&[("MGET a b {b}old {b}new", "3 (nil) (nil) 1")]);
}

#[test]
fn replace_imports_one_primary_unless_the_cluster_is_asked_for() {
    let [first, _] = Source::cluster();
    Import::start(&first, &["--once", "--replace"]).exits(0).check(&[("MGET a b", "(nil) 1")]);
    Import::start(&first, &["--once", "--replace", "--cluster"]).exits(0).check(&[("MGET a b", "2 1")]);
}

#[test]
fn resharding_ends_the_import() {
    let changes: [fn(&Source); 2] = [|it| it.set_slots("8193-16383"), |it| it.write("RESTORE-ASKING b 0 x")];
    for change in changes {
        let [first, second] = Source::cluster();
        let mut import = Import::start(&first, &[]);
        import.says("caught up:");
        change(&second);
        import.exits(1);
        import.says("during resharding");
    }
}

#[test]
fn a_scan_reports_an_unsupported_type() {
    let mut import = Import::start(&Source::start(EMPTY), &["--scan"]);
    import.exits(1);
    import.says("ring: it is an array");
}

#[test]
fn a_write_to_a_database_that_the_target_lacks_is_named_and_the_rest_arrives() {
    let source = Source::start(EMPTY);
    for line in ["SET old 1", "SELECT 20", "FLUSHALL", "SET far 1", "SELECT 0", "SET after 2"] {
        source.write(line);
    }
    let mut import = Import::start(&source, &[]);
    import.says("refused: SET far: it is in database 20");
    import.says("incomplete:");
    import.interrupt().exits(1).check(&[("KEYS *", "after")]);
}

#[test]
fn ttls_have_a_margin_while_it_follows_and_are_exact_afterwards() {
    let source = Source::start(EMPTY);
    source.write("SET theirs 1 PXAT 3000000000000");
    let node = start_node(&[]);
    node.client().check(&[("SET ours 1 PXAT 3000000000000", "OK")]);
    let mut import = Import::between(&format!("redis://127.0.0.1:{}", source.port), node, &["--replace"]);
    import.says("caught up:");
    import.node.client().check(&[("PEXPIRETIME theirs", "3000000002000")]);
    let expected = [("PEXPIRETIME theirs", "3000000000000"), ("PEXPIRETIME ours", "3000000000000")];
    import.interrupt().exits(0).check(&expected);
}

const JSON_WRITES: [&str; 7] = [
    r#"JSON.SET object $ {"a":1}"#,
    "JSON.DEL object $.a",
    "JSON.SET array $ [1]",
    "JSON.FORGET array $[0]",
    r#"JSON.SET list $ {"l":[1,2]}"#,
    "JSON.DEL list $.l[-3]",
    "JSON.DEL missing $.a",
];

#[test]
fn an_emptied_document_stays_or_goes_as_at_the_source() {
    for (version, expected) in [(20_804, r#"{} [] {"l":[2]}"#), (80_001, r#"(nil) (nil) {"l":[2]}"#)] {
        let source = Source::start(EMPTY);
        source.set_json_version(version);
        JSON_WRITES.iter().for_each(|write| source.write(write));
        let mut import = Import::start(&source, &[]);
        import.says("caught up:");
        import.interrupt().exits(0).check(&[("JSON.MGET object array list .", expected)]);
    }
}

#[test]
fn an_append_only_file_says_by_its_version_whether_an_emptied_document_stays() {
    for (version, expected) in [("7.4.0", "2"), ("8.0.0", "0")] {
        let mut bytes = [b"REDIS0004\xfa\x09redis-ver\x05", version.as_bytes(), b"\xff"].concat();
        for write in JSON_WRITES {
            protocol::encode_command(&mut bytes, &write.split(' ').collect::<Vec<_>>());
        }
        let node = start_node(&[]);
        let file = node.file("old.aof", "");
        std::fs::write(&file, bytes).expect("it was just created");
        Import::between(&file, node, &[]).exits(0).check(&[("EXISTS object array", expected)]);
    }
}
