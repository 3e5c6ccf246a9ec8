//! Backups beside faults, on a schedule, and in a real S3 server on loopback.

use super::bank::{Bank, totals};
use super::{FAULTS, TIMEOUT, connect, entrance, expect, inflict, run};
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::container::eventually;
use harness::context::Context;
use harness::report::Report;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const KEYS: [&str; 2] = ["acceptance", "acceptance-secret"];
/// About 40 MB, so that a backup takes longer than a fault does to begin.
const FILL: &str = "for i = 1, 4000 do redis.call('SETRANGE', 'filler' .. i, 10000, 'x') end";

struct S3 {
    child: Child,
    dir: PathBuf,
    endpoint: String,
}

impl S3 {
    fn start(context: &Context) -> Result<S3> {
        let ports = harness::ports::free_ports(8)?;
        let dir = std::env::temp_dir().join(format!("hypercache-s3-{}", ports[0]));
        std::fs::create_dir_all(dir.join("scheduled"))?;
        let names = ["s3", "master", "volume", "filer"]
            .into_iter()
            .flat_map(|it| [format!("-{it}.port"), format!("-{it}.port.grpc")]);
        let child = Command::new(context.root.join(".tools/seaweedfs/bin/weed"))
            .args([
                "server",
                "-s3",
                "-dir=.",
                "-ip=127.0.0.1",
                "-ip.bind=127.0.0.1",
                "-s3.port.iceberg=0",
                "-master.peers=none",
                "-master.telemetry=false",
                "-volume.max=100",
            ])
            .args(names.zip(&ports).map(|(name, port)| format!("{name}={port}")))
            .envs(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].into_iter().zip(KEYS))
            .current_dir(&dir)
            .stdout(Stdio::null())
            .stderr(std::fs::File::create(dir.join("log"))?)
            .spawn()?;
        Ok(S3 { child, dir, endpoint: format!("http://127.0.0.1:{}", ports[0]) })
    }

    /// Runs the program with these arguments, and returns all that it has printed.
    fn tool(&self, binary: &Path, secret: &str, line: &str) -> Result<String> {
        let output = Command::new(binary)
            .args(line.split(' '))
            .current_dir(&self.dir)
            .envs([
                ("AWS_ENDPOINT_URL", self.endpoint.as_str()),
                ("AWS_ACCESS_KEY_ID", KEYS[0]),
                ("AWS_SECRET_ACCESS_KEY", secret),
            ])
            .output()?;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text.into()) }
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        if let Err(error) = self
            .child
            .kill()
            .and_then(|()| self.child.wait())
            .and_then(|_| std::fs::remove_dir_all(&self.dir))
        {
            eprintln!("the S3 server is not cleared away: {error}");
        }
    }
}

pub(crate) fn run_all(context: &Context) -> Result<Report> {
    let (s3, binary, mut report) = (S3::start(context)?, context.binary.canonicalize()?, Report::default());
    let tool = |line: String| s3.tool(&binary, KEYS[1], &line);
    let mut cluster = Cluster::formed(&binary, &Options::nodes(3).flag("--partitions", "32"))?;
    let target = Cluster::formed(&binary, &Options::nodes(1))?;
    let (from, to) = (entrance(&cluster), entrance(&target));
    // This server creates a bucket at its first write.
    eventually(2 * TIMEOUT, || tool(format!("backup s3://cache/empty.rdb --from {from}")))?;
    let (bank, writers): (_, Vec<_>) =
        (Bank::default(), cluster.nodes.iter().map(|it| it.address.resp).collect());
    let (mut restarted, mut right, rounds) = (0, 0, context.rounds(20, 5));
    for round in 0..rounds as usize {
        let mut client = connect(from)?;
        client.command(&["SELECT", "1"])?;
        client.command(&["EVAL", FILL, "0"])?;
        let (file, before) = (["s3://cache/bank.rdb", "bank.rdb"][round % 2], bank.transfers.load(Relaxed));
        let printed = bank.during(&writers, &[], || {
            std::thread::scope(|scope| {
                let begun = cluster.nodes[0].logged("backup started")?;
                let backup = scope.spawn(|| tool(format!("backup {file} --from {from}")));
                while cluster.nodes[0].logged("backup started")? == begun && !backup.is_finished() {
                    std::thread::sleep(Duration::from_millis(2));
                }
                match FAULTS.get(round % 5) {
                    Some(fault) => inflict(&mut cluster, *fault, round % 3)?,
                    None => drop(client.command(&["FLUSHDB"])?),
                }
                backup.join().map_err(|_| "the backup's thread has panicked")?
            })
        })?;
        restarted += u64::from(printed.contains("starting again"));
        tool(format!("restore {file} --flush --to {to}"))?;
        right += u64::from(matches!(totals(to)?, (0, transfers) if transfers >= before));
    }
    report.exactly("backups beside a fault that restore to the right total", right, rounds);
    report.note(format!("{restarted} of them started again"));

    run(to, "DEL account1;SET account2 newer")?;
    for (secret, file) in [("wrong", "s3://cache/bank.rdb"), (KEYS[1], "s3://misspelt/bank.rdb")] {
        let error = s3
            .tool(&binary, secret, &format!("restore {file} --flush --to {to}"))
            .err()
            .map(|it| it.to_string())
            .unwrap_or_default();
        report.require("a wrong key or bucket is named", error.contains(file), error);
    }
    tool(format!("restore bank.rdb --missing --to {to}"))?;
    report.require_ok(
        "only missing keys are added",
        expect(to, "MULTI;EXISTS account1;GET account2;EXEC", "[1 newer]"),
    );
    drop(cluster);
    for location in ["s3://cache/scheduled".to_owned(), s3.dir.join("scheduled").display().to_string()] {
        let last = take_on_schedule(&binary, &s3, &location)?;
        tool(format!("restore {location} --cluster any --flush --to {to}"))?;
        report.require_ok("the newest scheduled backup is restored", expect(to, "GET round", &last));
    }
    Ok(report)
}

/// Each node is down for one backup. Returns the value of the key `round` in the last.
fn take_on_schedule(binary: &Path, s3: &S3, location: &str) -> Result<String> {
    let options = Options::nodes(3)
        .flag("--partitions", "16")
        .flag("--backup-schedule", "* * * * * *")
        .flag("--backup-location", location)
        .flag("--backup-keep", "2")
        .flag("--backup-s3-endpoint", &s3.endpoint)
        .flag("--backup-s3-access-key", KEYS[0])
        .flag("--backup-s3-secret-key", KEYS[1]);
    let mut cluster = Cluster::formed(binary, &options)?;
    let check = |file: &str| s3.tool(binary, KEYS[1], &format!("restore {file} --check"));
    let printed = eventually(TIMEOUT, || check(location))?;
    let first =
        printed.split_whitespace().find(|it| it.ends_with(".rdb")).ok_or("the newest backup is not named")?;
    let mut round = String::new();
    for victim in 0..3 {
        cluster.nodes[victim].kill()?;
        let address = cluster.nodes[(victim + 1) % 3].address.resp;
        round = run(address, "INCR round")?;
        let last = || connect(address)?.figure("replication", "scheduled_backup_last_time");
        for _ in 0..2 {
            let before = last()?;
            eventually(TIMEOUT, || if last()? > before { Ok(()) } else { Err("no backup is taken".into()) })?;
        }
        cluster.nodes[victim].start()?;
        cluster.wait_settled(3, TIMEOUT)?;
    }
    for node in &cluster.nodes {
        if node.logged("abandoned uploads cannot be cleared away")? > 0 {
            return Err("the server refuses to list or abort open uploads".into());
        }
    }
    if check(&format!("{location}/{first}")).is_ok() {
        Err("the oldest backup stays".into())
    } else {
        Ok(round)
    }
}
