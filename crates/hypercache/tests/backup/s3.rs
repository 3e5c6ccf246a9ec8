//! Backups in S3, against a mock. Every process is given loopback addresses for S3 and for all sources of keys.

mod mock;

use crate::process::{Process, wait_until};
use crate::schedule::{EVERY_SECOND, info};
use crate::{backup, cluster, fails, restore, scratch_file, succeeds, wait_settled};
use mock::{KEY_ID, Mock, POD_TOKEN, SECRET_KEY, TOKEN, Upload};
use std::process::Command;

const FILE: &str = "s3://bucket/cache.rdb";
/// Each source of a role's keys, and a path that only it asks for.
const ROLES: [(&str, &str); 3] =
    [("web-identity", " /sts"), ("container", " /agent"), ("instance", " /latest/meta-data")];

struct Aws {
    mock: Mock,
    token_file: tempfile::TempPath,
}

impl Aws {
    fn start() -> Aws {
        let token_file = scratch_file();
        std::fs::write(&token_file, POD_TOKEN).expect("a temporary file");
        Aws { mock: Mock::start(), token_file }
    }

    /// What all of AWS's platforms together would set, without keys.
    fn environment(&self) -> Vec<(&'static str, String)> {
        let (endpoint, token_file) = (&self.mock.endpoint, self.token_file.display().to_string());
        vec![
            ("AWS_ENDPOINT_URL", endpoint.clone()),
            ("HYPERCACHE_BACKUP_S3_ENDPOINT", endpoint.clone()),
            ("AWS_ENDPOINT_URL_STS", format!("{endpoint}/sts")),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", format!("{endpoint}/")),
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", format!("{endpoint}/agent")),
            ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", String::new()),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token_file.clone()),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", token_file),
            ("AWS_ROLE_ARN", "arn:aws:iam::1:role/backups".to_owned()),
            ("AWS_ACCESS_KEY_ID", String::new()),
            ("AWS_SESSION_TOKEN", String::new()),
        ]
    }

    fn without_keys(&self, mut command: Command) -> Command {
        command.envs(self.environment());
        command
    }

    fn with_keys(&self, command: Command) -> Command {
        let mut command = self.without_keys(command);
        command.envs([("AWS_ACCESS_KEY_ID", KEY_ID), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)]);
        command
    }

    /// A node that is set up for `s3://bucket/cache`. It sends nothing until it is given a schedule.
    fn node(&self, flags: &[&str]) -> Process {
        let location =
            ["--backup-location", "s3://bucket/cache", "--backup-s3-endpoint", &self.mock.endpoint];
        let mut nodes = cluster(1, &[&location, flags].concat());
        nodes[0].terminate();
        nodes[0].environment = self.environment();
        nodes[0].restart();
        wait_settled(&nodes);
        nodes.remove(0)
    }
}

fn begin_schedule(node: &Process) {
    assert_eq!(node.client().ask(&["CONFIG", "SET", "backup-schedule", EVERY_SECOND]), "OK");
}

/// A node whose backup has two parts.
fn filled() -> Process {
    let node = cluster(1, &[]).remove(0);
    node.client().check(&[("SETRANGE large 8999999 x", "9000000")]);
    node
}

#[test]
fn an_upload_has_a_token_checksums_and_encryption_and_outlasts_a_burst_of_errors() {
    let (aws, node) = (Aws::start(), filled());
    let mut state = aws.mock.state();
    (state.needs_token, state.busy_parts, state.dropped_completions) = (true, 6, 1);
    drop(state);
    succeeds(
        aws.with_keys(backup(FILE, &node))
            .env("AWS_SESSION_TOKEN", TOKEN)
            .args(["--s3-kms-key-id", "alias/a"]),
    );
    let state = aws.mock.state();
    let encryption = ["", "-aws-kms-key-id"]
        .map(|it| state.requests[0].header(&format!("x-amz-server-side-encryption{it}")));
    assert_eq!(encryption, ["aws:kms", "alias/a"]);
    assert_eq!(state.requests[0].header("x-amz-checksum-algorithm"), "SHA256");
    assert_eq!((state.busy_parts, state.dropped_completions, state.uploads.len()), (0, 0, 0));
    drop(state);
    let report = succeeds(aws.with_keys(restore(FILE, &node)).env("AWS_SESSION_TOKEN", TOKEN).arg("--check"));
    assert!(report.contains("keys: 1,"), "{report}");
}

#[test]
fn a_refused_upload_leaves_no_parts_and_checksums_can_be_turned_off() {
    let (aws, node) = (Aws::start(), filled());
    aws.mock.state().refuses_checksums = true;
    fails(&mut aws.with_keys(backup(FILE, &node)), "InvalidRequest: the checksum");
    assert!(aws.mock.state().uploads.is_empty());
    assert_eq!((aws.mock.count("partNumber"), aws.mock.count("DELETE")), (1, 1));
    succeeds(aws.with_keys(backup(FILE, &node)).arg("--s3-no-checksums"));
}

#[test]
fn a_restore_needs_no_temporary_directory_and_reads_one_version() {
    let (aws, node, file) = (Aws::start(), filled(), scratch_file());
    succeeds(&mut backup(&file, &node));
    aws.mock.state().objects.insert("cache.rdb".to_owned(), std::fs::read(&file).expect("it was written"));
    let restore_in = |directory: &std::path::Path| {
        let mut command = aws.with_keys(restore(FILE, &node));
        command.arg("--flush").env("TMPDIR", directory);
        command
    };
    succeeds(&mut restore_in("/nonexistent".as_ref()));
    node.client().check(&[("GETRANGE large 8999999 -1", "x")]);
    aws.mock.state().replaced_after = Some(2);
    fails(&mut restore_in("/nonexistent".as_ref()), "the object has changed");
    aws.mock.state().replaced_after = Some(2);
    succeeds(&mut restore_in(&std::env::temp_dir()));
    node.client().check(&[("GETRANGE large 8999999 -1", "x")]);
}

#[test]
fn a_role_is_used_only_when_it_is_asked_for() {
    let (aws, node) = (Aws::start(), &cluster(1, &[])[0]);
    aws.mock.state().needs_token = true;
    let refusal = aws.without_keys(backup(FILE, node)).output().expect("the binary runs");
    assert!(String::from_utf8_lossy(&refusal.stderr).contains("--s3-credentials"), "{refusal:?}");
    assert_eq!((refusal.status.code(), aws.mock.count("")), (Some(2), 0));
    for (role, _) in ROLES {
        aws.mock.state().requests.clear();
        succeeds(aws.without_keys(backup(FILE, node)).args(["--s3-credentials", role]));
        succeeds(aws.without_keys(restore(FILE, node)).env("HYPERCACHE_BACKUP_S3_CREDENTIALS", role));
        for (other, path) in ROLES {
            assert_eq!(aws.mock.count(path) > 0, other == role, "{role} and {other}");
        }
    }
}

#[test]
fn errors_of_s3_and_of_roles_are_reported_without_secrets() {
    let keys = ["--backup-s3-access-key", KEY_ID, "--backup-s3-secret-key", SECRET_KEY];
    let with_token = [&keys[..], &["--backup-s3-session-token", TOKEN]].concat();
    let role = |name| vec!["--backup-s3-credentials", name];
    for (flags, denied) in [
        (keys.to_vec(), " /bucket"),
        (with_token, "partNumber"),
        (role("instance"), " /bucket"),
        (role("web-identity"), " /sts"),
        (role("container"), " /agent"),
    ] {
        let aws = Aws::start();
        let mut state = aws.mock.state();
        (state.denied, state.needs_token) = (Some(denied), flags != keys);
        drop(state);
        let node = aws.node(&flags);
        begin_schedule(&node);
        wait_until(&node, |it| info(it, "scheduled_backup_error").contains("AccessDenied"));
        wait_until(&node, |it| it.status()["backup_error"].is_string());
        let shown =
            [info(&node, "scheduled_backup_error"), node.status().to_string(), node.log(), node.raft_log()];
        for text in shown {
            assert!(![KEY_ID, SECRET_KEY, TOKEN, POD_TOKEN].iter().any(|it| text.contains(it)), "{text}");
            assert!(text.contains("(redacted)"), "{text}");
        }
        aws.mock.state().denied = None;
        wait_until(&node, |it| info(it, "scheduled_backup_last_time") != "0");
    }
}

#[test]
fn the_schedule_aborts_abandoned_uploads_and_keeps_to_its_count() {
    let aws = Aws::start();
    let node = aws.node(&[
        "--backup-s3-access-key",
        KEY_ID,
        "--backup-s3-secret-key",
        SECRET_KEY,
        "--backup-keep",
        "1",
    ]);
    let (own, other) = (info(&node, "hypercache_cluster_id"), "00000000000000ab");
    let (old, new) = ("2020-01-01T00:00:00.000Z", "2999-01-01T00:00:00.000Z");
    for (id, directory, cluster, initiated) in [
        ("own", "cache", &own[..], new),
        ("old", "cache", other, old),
        ("running", "cache", other, new),
        ("elsewhere", "cache/hypercache-2", &own[..], old),
    ] {
        let key = format!("{directory}/hypercache-20200101T000000Z-{cluster}.rdb");
        aws.mock.state().uploads.insert(id.to_owned(), Upload { key, initiated, parts: [].into() });
    }
    node.client().check(&[("SET key 1", "OK")]);
    begin_schedule(&node);
    wait_until(&node, |_| aws.mock.state().objects.keys().any(|it| it.contains("-n3-")));
    assert!(!aws.mock.state().objects.keys().any(|it| it.contains("-n1-")));
    let left: Vec<String> =
        aws.mock.state().uploads.keys().filter(|it| it.parse::<u32>().is_err()).cloned().collect();
    assert_eq!(left, ["elsewhere", "running"]);

    // Backups go on without the permission to list uploads.
    aws.mock.state().denied = Some("GET /bucket/?uploads");
    wait_until(&node, |it| it.log().contains("abandoned uploads cannot be cleared away: 403"));
    let before = info(&node, "scheduled_backup_last_time");
    wait_until(&node, |it| info(it, "scheduled_backup_last_time") != before);
}

#[test]
fn backups_of_0_2_0_are_found_in_a_bucket() {
    let (aws, node) = (Aws::start(), &cluster(1, &[])[0]);
    for (name, bytes) in crate::schedule::released_backups() {
        aws.mock.state().objects.insert(format!("cache/{name}"), bytes);
    }
    fails(aws.with_keys(restore("s3://bucket/cache", node)).args(["--cluster", "any"]), "(3 keys)");
}
