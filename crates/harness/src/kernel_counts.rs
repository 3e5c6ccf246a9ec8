//! What the kernel counts of any server: time on a processor, page faults, wake-ups and system calls.

use crate::Result;
use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const EVENT: &str = "raw_syscalls:sys_enter";

/// How often the present threads of a process have gone to sleep, and so had to be woken.
pub fn wake_ups(pid: u32) -> Result<u64> {
    sum_of_threads(pid, "status", |status| {
        status.lines().find_map(|it| it.strip_prefix("voluntary_ctxt_switches:"))
    })
}

/// How long they have run, to the nanosecond.
pub fn run_time(pid: u32) -> Result<Duration> {
    sum_of_threads(pid, "schedstat", |stat| stat.split(' ').next()).map(Duration::from_nanos)
}

/// Their minor page faults: field 10 of `stat` (proc(5)). The name before field 3 may hold spaces.
pub fn page_faults(pid: u32) -> Result<u64> {
    sum_of_threads(pid, "stat", |stat| stat.rsplit_once(')')?.1.split_whitespace().nth(7))
}

fn sum_of_threads(pid: u32, file: &str, number: fn(&str) -> Option<&str>) -> Result<u64> {
    let mut total = 0;
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        let text = match fs::read_to_string(thread?.path().join(file)) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            text => text?,
        };
        total += number(&text).ok_or(format!("a thread's {file} lacks a count"))?.trim().parse::<u64>()?;
    }
    Ok(total)
}

/// A `perf stat` that counts the system calls of some processes until it is finished or dropped.
pub struct SystemCalls(Child);

impl SystemCalls {
    /// Returns once it counts. Fails without `perf`, or without the right to use tracepoints.
    pub fn start(pids: &[u32]) -> Result<SystemCalls> {
        let pids: Vec<String> = pids.iter().map(u32::to_string).collect();
        // perf counts while `cat` runs, which shows by its echo that it has begun.
        let mut perf = Command::new("perf")
            .args(["stat", "-x", ",", "-e", EVENT, "-p", &pids.join(","), "--", "cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|error| format!("perf: {error}"))?;
        let (input, output) = perf.stdin.as_mut().zip(perf.stdout.as_mut()).ok_or("perf has no pipes")?;
        match input.write_all(b"\n").and_then(|()| output.read_exact(&mut [0])) {
            Ok(()) => Ok(SystemCalls(perf)),
            Err(error) => SystemCalls(perf).finish().and(Err(error.into())),
        }
    }

    /// The calls since the start.
    pub fn finish(self) -> Result<u64> {
        let report = String::from_utf8(self.0.wait_with_output()?.stderr)?;
        match report.lines().find(|line| line.contains(EVENT)).and_then(|line| line.split(',').next()) {
            // No thread has run.
            Some("<not counted>") => Ok(0),
            count => count.and_then(|count| count.parse().ok()).ok_or_else(|| {
                format!("perf cannot count {EVENT}: {}", report.lines().next().unwrap_or_default()).into()
            }),
        }
    }
}
