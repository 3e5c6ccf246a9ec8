//! The configuration from the command line: exit codes, and errors reported before a port opens.

use std::net::TcpListener;
use std::process::{Command, Output};

fn hypercache(arguments: &[&str], environment: &[(&str, &str)]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hypercache"));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("HYPERCACHE_")) {
        command.env_remove(name);
    }
    command.args(arguments).envs(environment.iter().copied()).output().expect("the binary runs")
}

/// Runs the program and checks its exit code, standard output and standard error.
fn check(arguments: &[&str], environment: &[(&str, &str)], code: i32, stdout: &str, stderr: &str) {
    let output = hypercache(arguments, environment);
    assert_eq!(String::from_utf8_lossy(&output.stderr), stderr, "{arguments:?}");
    assert_eq!(String::from_utf8_lossy(&output.stdout), stdout, "{arguments:?}");
    assert_eq!(output.status.code(), Some(code), "{arguments:?}");
}

#[test]
fn a_file_is_checked() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("hypercache.toml");
    let name = path.to_str().expect("a UTF-8 path");
    std::fs::write(&path, "port = 7000\nmaxmemory = \"2gb\"\n").expect("a file");
    check(&["config", "check", name], &[], 0, &format!("{name}: ok, 2 directives\n"), "");
    std::fs::write(&path, "prot = 7000\nhz = -1\n").expect("a file");
    let mistakes = format!(
        "{name}:1:1: unknown directive 'prot' - did you mean 'port'?\n\
         {name}:2:6: hz expects a whole number from 0 to 2147483647, got -1\n\
         2 mistakes in the configuration\n"
    );
    check(&["config", "check", name], &[], 2, "", &mistakes);
    check(&["server", "--config", name], &[], 2, "", &mistakes);
    check(&["server"], &[("HYPERCACHE_CONFIG", name)], 2, "", &mistakes);
}

#[test]
fn the_place_of_backups_is_checked() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("hypercache.conf");
    let (name, home) =
        (path.to_str().expect("a UTF-8 path"), directory.path().to_str().expect("a UTF-8 path"));
    let keys = "backup-s3-access-key id\nbackup-s3-secret-key key";
    let endpoint = |url: &str| format!("{keys}\nbackup-s3-endpoint {url}");
    for (location, more, mistake) in [
        ("~/backups", String::new(), ""),
        ("s3://bucket/a/b/", endpoint("https://s3.example:9000/"), ""),
        ("s3://bucket", "backup-s3-credentials web-identity".to_owned(), ""),
        ("backups", String::new(), "an absolute path"),
        ("~other/backups", String::new(), "an absolute path"),
        ("s3:/bucket", keys.to_owned(), "an absolute path"),
        ("s3://bucket", String::new(), "S3 needs backup-s3-access-key"),
        ("s3://", keys.to_owned(), "the name of a bucket"),
        ("s3:///prefix", keys.to_owned(), "the name of a bucket"),
        ("s3://host:9000/bucket", keys.to_owned(), "the name of a bucket"),
        ("s3://id:hunter2@bucket", keys.to_owned(), "a user or a password"),
        ("s3://bucket/a//b", keys.to_owned(), "in its path"),
        ("s3://bucket", endpoint("s3.example:9000"), "expects http://"),
        ("s3://bucket", endpoint("s3.example"), "expects http://"),
        ("s3://bucket", endpoint("http://"), "expects http://"),
        ("s3://bucket", endpoint("https://id:hunter2@s3.example"), "a user or a password"),
        ("s3://bucket", endpoint("http://127.0.0.1\nbackup-s3-virtual-hosted yes"), "needs a host name"),
    ] {
        std::fs::write(&path, format!("backup-schedule @daily\nbackup-location {location}\n{more}\n"))
            .expect("a file");
        let output = hypercache(&["config", "check", name], &[("HOME", home)]);
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.success(), mistake.is_empty(), "{location} {more}: {error}");
        assert!(error.contains(mistake) && !error.contains("hunter2"), "{location} {more}: {error}");
    }
}

#[test]
fn a_server_with_wrong_values_ends_before_it_opens_a_port() {
    // The ports are held: a server that had tried to open them would say so instead.
    let held = TcpListener::bind("127.0.0.1:0").expect("some port is free");
    let port = held.local_addr().expect("it is bound").port().to_string();
    check(
        &["server", "--port", &port, "--http-port", &port, "--acks=all"],
        &[("HYPERCACHE_WEIGHT", "0")],
        2,
        "",
        &format!(
            "environment HYPERCACHE_WEIGHT: weight expects a whole number from 1 to 1000, got 0\n\
             --acks: acks expects one of insync, primary, got \"all\"\n\
             --http-port: http-port and port are both {port}\n\
             3 mistakes in the configuration\n"
        ),
    );
}

#[test]
fn all_directives_are_printed() {
    let shown = hypercache(&["config", "show"], &[]);
    assert_eq!(String::from_utf8_lossy(&shown.stdout), hypercache::config::toml_document());
    let docs = hypercache(&["config", "docs"], &[]);
    assert_eq!(String::from_utf8_lossy(&docs.stdout), hypercache::config::markdown());
    check(&["--version"], &[], 0, &format!("hypercache {}\n", env!("CARGO_PKG_VERSION")), "");
    assert_eq!(hypercache(&["server", "--prot", "1"], &[]).status.code(), Some(2));
}

#[test]
fn help_completions_and_man_pages_know_the_flags() {
    for (arguments, expected) in [
        (&["help"][..], "multi-node-demo"),
        (&["help", "server"], "--maxmemory"),
        (&["config", "help"], "check"),
        (&["completions", "bash"], "--maxmemory"),
        (&["completions", "zsh"], "--maxmemory"),
        (&["completions", "fish"], "-l maxmemory"),
    ] {
        let output = hypercache(arguments, &[]);
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && printed.contains(expected), "{arguments:?}: {output:?}");
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let pages = format!("{}/man1", directory.path().display());
    check(&["man", &pages], &[], 0, "", "");
    let page = format!("{pages}/hypercache-server.1");
    assert!(std::fs::read_to_string(&page).expect("a page for each subcommand").contains(r"\-\-maxmemory"));
    check(&["man", &page], &[], 1, "", &format!("cannot write to {page}: File exists (os error 17)\n"));
}
