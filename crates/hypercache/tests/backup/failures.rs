//! Damaged files, and what may happen while a backup runs.

use crate::contents::FIXTURE;
use crate::process::Process;
use crate::support::wait;
use crate::{backup, cluster, fails, has_failed, restore, scratch_file, succeeds, wait_logged, wait_settled};
use std::io::Read;
use std::process::{Child, Output, Stdio};

/// Values of 100 kB: together more than the sockets buffer (up to 36 MB) and a backup may keep (16 MB).
const VALUES: usize = 700;

/// Sets the last byte of every value.
fn write_values(node: &Process, byte: &str) {
    let mut client = node.client();
    (0..VALUES).for_each(|key| client.check(&[(&format!("SETRANGE {key} 99999 {byte}"), "100000")]));
}

/// A backup that has begun, and whose output is not read.
struct Stalled(Child, [u8; 1]);

impl Stalled {
    fn begin(node: &Process) -> Stalled {
        // Without a temporary file, it goes only as fast as it is read.
        let child = backup("-", node)
            .env("TMPDIR", "/nonexistent")
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();
        let mut stalled = Stalled(child.expect("the binary runs"), [0]);
        stalled.0.stdout.as_mut().expect("a pipe").read_exact(&mut stalled.1).expect("it begins");
        stalled
    }

    fn finish(self) -> Output {
        let output = self.0.wait_with_output().expect("a child of ours");
        Output { stdout: [&self.1[..], &output.stdout].concat(), ..output }
    }

    /// It has to fail, and leave nothing that can be restored.
    #[track_caller]
    fn must_fail(self, node: &Process, reason: &str) {
        let output = self.finish();
        let file = scratch_file();
        has_failed(&output, reason);
        std::fs::write(&file, output.stdout).expect("a temporary file");
        fails(restore(&file, node).arg("--flush"), "nothing was changed");
    }
}

#[test]
fn a_damaged_file_is_refused_before_anything_changes() {
    let node = &cluster(1, &[])[0];
    let file = scratch_file();
    let sound = std::fs::read(FIXTURE).expect("it is there");
    node.client().check(&[("SET own 1", "OK")]);
    let mut damaged = vec![[&sound[..], b"\n"].concat(), [&sound[..sound.len() - 8], &[0; 8]].concat()];
    for at in (0..sound.len()).step_by(sound.len() / 20).chain([7, sound.len() - 1]) {
        damaged.extend([sound[..at].to_vec(), [&sound[..at], &[sound[at] ^ 1], &sound[at + 1..]].concat()]);
    }
    for bytes in damaged {
        std::fs::write(&file, bytes).expect("a temporary file");
        fails(restore(&file, node).arg("--flush"), "nothing was changed");
    }
    node.client().check(&[("KEYS *", "own"), ("FUNCTION LIST", ""), ("ACL USERS", "default")]);
}

#[test]
fn a_stalled_backup_stops_neither_writes_nor_handovers_and_a_lost_node_fails_it() {
    let mut nodes = cluster(1, &["--replication-factor", "3"]);
    let file = scratch_file();
    write_values(&nodes[0], "a");
    let stalled = Stalled::begin(&nodes[0]);
    for name in ["n1", "n2"] {
        nodes.push(Process::start("server", name, nodes.first(), &["--replication-factor", "3"]));
    }
    wait_settled(&nodes);
    write_values(&nodes[1], "b");
    let output = stalled.finish();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    std::fs::write(&file, output.stdout).expect("a temporary file");
    let target = &cluster(1, &[])[0];
    succeeds(&mut restore(&file, target));
    (0..VALUES).for_each(|key| target.client().check(&[(&format!("GETRANGE {key} -1 -1"), "a")]));

    let small =
        &cluster(1, &["--maxmemory", "20mb", "--maxmemory-policy", "allkeys-lru", "--compression", "no"])[0];
    fails(&mut restore(&file, small), "were evicted");

    let stalled = Stalled::begin(&nodes[0]);
    nodes[2].kill();
    stalled.must_fail(target, "node n2: it does not answer");
}

#[test]
fn a_restore_and_an_import_say_that_keys_with_a_ttl_were_evicted() {
    let (source, file) = (&cluster(1, &[])[0], scratch_file());
    let script = "for i = 1, 300 do redis.call('SET', i, string.rep('x', 100000), 'EX', 3600) end";
    source.client().ask(&["EVAL", script, "0"]);
    succeeds(&mut backup(&file, source));
    for (limit, evicts) in [("20mb", true), ("64mb", false)] {
        let flags = ["--maxmemory", limit, "--maxmemory-policy", "allkeys-lru", "--compression", "no"];
        let target = &cluster(1, &flags)[0];
        let mut import = crate::support::program();
        import.arg("import").arg(&*file).args(["--flush", "--to", &crate::address(target)]);
        let mut adding = restore(&file, target);
        adding.arg("--missing");
        for (mut command, flag) in
            [(restore(&file, target), "--flush"), (import, "--flush"), (adding, "--missing")]
        {
            let said = succeeds(&mut command);
            assert_eq!(said.contains("has evicted keys"), evicts, "{said}");
            assert_eq!(said.contains(&format!("load them again with {flag}")), evicts, "{said}");
            assert_eq!(target.client().ask(&["DBSIZE"]) != "300", evicts);
        }
    }
}

#[test]
fn evictions_are_noticed_through_a_node_that_has_none_of_the_keys() {
    let (source, file) = (&cluster(1, &[])[0], scratch_file());
    let script = "for i = 1, 300 do redis.call('SET', '{one}' .. i, string.rep('x', 100000), 'EX', 3600) end";
    source.client().ask(&["EVAL", script, "0"]);
    succeeds(&mut backup(&file, source));
    let flags = ["--maxmemory", "20mb", "--maxmemory-policy", "allkeys-lru", "--compression", "no"];
    for target in &cluster(3, &flags) {
        let said = succeeds(restore(&file, target).arg("--flush"));
        assert!(said.contains("has evicted keys"), "{said}");
    }
}

#[test]
fn a_value_that_is_evicted_between_its_parts_is_not_left_truncated() {
    let source = &cluster(1, &[])[0];
    let dir = tempfile::tempdir().expect("a temporary directory");
    source.client().check(&[("SETRANGE large 29999999 x", "30000000")]);
    let file = dir.path().join("backup");
    succeeds(&mut backup(&file, source));
    let small = &cluster(1, &["--maxmemory", "20mb", "--maxmemory-policy", "allkeys-lru"])[0];
    fails(&mut restore(&file, small), "parts of large were evicted");
    small.client().check(&[("EXISTS large", "0")]);
}

#[test]
fn the_permission_to_read_users_is_checked_when_the_backup_begins() {
    let node = &cluster(1, &[])[0];
    let mut client = node.client();
    client.check(&[
        ("REPLCONF capa eof rdb-only 1 rdb-users 1", "OK"),
        ("ACL SETUSER default -acl|list", "OK"),
    ]);
    assert!(client.ask(&["SYNC"]).starts_with("-NOPERM"));
}

#[test]
fn backups_end_with_their_clients_and_at_their_limits() {
    let node = &cluster(1, &["--maxmemory", "128mb", "--maxmemory-clients", "128mb"])[0];
    let dir = tempfile::tempdir().expect("a temporary directory");
    write_values(node, "a");
    let running = [(); 4].map(|()| Stalled::begin(node));
    let file = dir.path().join("backup");
    std::fs::write(&file, "yesterday's").expect("a temporary file");
    fails(&mut backup(&file, node), "too many backups");
    assert_eq!(std::fs::read(&file).expect("it stays"), b"yesterday's");
    assert_eq!(std::fs::read_dir(&dir).expect("a directory").count(), 1);
    for Stalled(mut child, _) in running {
        child.kill().expect("a child of ours");
        wait(&mut child);
    }
    wait_logged(node, "the client has disconnected");

    let stalled = Stalled::begin(node);
    write_values(node, "b");
    wait_logged(node, "backup takes too much memory");
    stalled.must_fail(node, "too much memory");

    let stalled = Stalled::begin(node);
    node.client().check(&[("FLUSHALL", "OK")]);
    stalled.must_fail(node, "was flushed");
    assert!(succeeds(&mut backup(&file, node)).starts_with("keys: 0,"));
}

#[test]
fn a_partition_that_moves_away_is_kept_until_it_is_read() {
    let mut nodes = cluster(1, &["--replication-factor", "1"]);
    write_values(&nodes[0], "a");
    let stalled = Stalled::begin(&nodes[0]);
    nodes.push(Process::start("server", "n1", nodes.first(), &["--replication-factor", "1"]));
    wait_settled(&nodes);
    let output = stalled.finish();
    let report = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && report.contains("keys: 700,"), "{report}");
}
