//! Redis's subcommands of HOTKEYS: between START and STOP, every primary adds up the time and bytes of the
//! commands on each key.

use crate::acl::Permission;
use crate::host::Host;
use crate::server::rows::{EMPTY, reply_help};
use crate::{Args, Command, Flags, Merge, Properties, Run};
use protocol::Reply;
use std::collections::BTreeSet;
use std::time::Duration;
use stdx::Wall;

/// The limits of START's options, as in Redis.
const COUNT_MAX: i64 = 64;
const SECONDS_MAX: i64 = 1_000_000;
const LAST_SLOT: u16 = 16_383;

/// The options of START.
#[derive(Clone, Default, Debug)]
pub struct Options {
    /// Whether keys are ranked by time.
    pub by_time: bool,
    /// Whether keys are ranked by bytes.
    pub by_bytes: bool,
    /// Keys in each ranking.
    pub count: usize,
    /// When tracking stops by itself.
    pub duration: Option<Duration>,
    /// One in this many commands counts for its keys.
    pub sample_ratio: u64,
    /// The slots whose keys count; all if empty.
    pub slots: BTreeSet<u16>,
}

/// The time and the request and reply bytes of some commands.
#[derive(Clone, Copy, Default, Debug)]
pub struct Cost {
    /// Nanoseconds.
    pub nanos: u64,
    /// Bytes.
    pub bytes: u64,
}

/// What one node has measured.
#[derive(Clone, Debug)]
pub struct Report {
    /// What was asked for.
    pub options: Options,
    /// Whether it is still measuring.
    pub is_active: bool,
    /// When it began.
    pub started_at: Wall,
    /// For how long it has measured.
    pub elapsed: Duration,
    /// The process's user and system time meanwhile.
    pub cpu: (Duration, Duration),
    /// Of all commands, of those in the selected slots, and of the sampled ones among them.
    pub costs: [Cost; 3],
    /// The costliest keys, with their nanoseconds.
    pub by_time: Vec<(Vec<u8>, u64)>,
    /// The costliest keys, with their bytes.
    pub by_bytes: Vec<(Vec<u8>, u64)>,
}

const BASE: Command = Command {
    arity: 2,
    flags: Flags::ADMIN.with(Flags::NOSCRIPT),
    since: "8.6.0",
    tips: &["request_policy:special"],
    properties: Properties::PER_SHARD,
    ..EMPTY
};

pub(super) const SUBCOMMANDS: &[Command] = &[
    Command {
        name: "hotkeys|get",
        complexity: "O(N) where N is the number of keys returned",
        summary: "Returns the keys whose commands took most time or bytes since HOTKEYS START.",
        tips: &["nondeterministic_output", "request_policy:special", "response_policy:special"],
        permission: Permission::ReportsAllDatabases,
        run: Run::Nodes { local: get, merge: Merge::HotKeys },
        ..BASE
    },
    EMPTY.help("hotkeys|help", "8.6.1", |_, _, reply| reply_help(reply, "HOTKEYS", HELP)),
    Command {
        name: "hotkeys|reset",
        summary: "Discards the measurements.",
        run: Run::Nodes { local: reset, merge: Merge::Ok },
        ..BASE
    },
    Command {
        name: "hotkeys|start",
        arity: -2,
        summary: "Starts measuring the time or bytes of commands by key.",
        run: Run::Nodes { local: start, merge: Merge::Ok },
        ..BASE
    },
    Command {
        name: "hotkeys|stop",
        summary: "Stops measuring, and keeps the results.",
        run: Run::Nodes { local: stop, merge: Merge::AnyOne },
        ..BASE
    },
];

const HELP: &[&str] = &[
    "[COUNT <count>]",
    "    Return the most requested keys with their requests per second. Needs no START.",
    "START METRICS <count> [CPU] [NET] [COUNT <keys>] [DURATION <seconds>] [SAMPLE <ratio>] [SLOTS <count> <slot> ...]",
    "    Measure the time (CPU) or bytes (NET) of commands by key, on all nodes.",
    "GET",
    "    Return the totals and the costliest keys.",
    "STOP",
    "    Stop measuring, and keep the results.",
    "RESET",
    "    Discard the results, after STOP.",
];

fn start(host: &mut dyn Host, args: Args<'_>, reply: &mut Reply<'_>) {
    match parse(args).map(|options| host.replace_hot_key_tracking(Some(options))) {
        Ok(true) => reply.ok(),
        Ok(false) => reply.error("ERR hotkey tracking session already in progress"),
        Err(error) => reply.error(error),
    }
}

fn stop(host: &mut dyn Host, _: Args<'_>, reply: &mut Reply<'_>) {
    if host.stop_hot_key_tracking() { reply.ok() } else { reply.null() }
}

fn reset(host: &mut dyn Host, _: Args<'_>, reply: &mut Reply<'_>) {
    match host.replace_hot_key_tracking(None) {
        true => reply.ok(),
        false => reply.error("ERR hotkey tracking session in progress, stop tracking first"),
    }
}

fn parse(args: Args<'_>) -> Result<Options, &'static str> {
    let number = |at: usize, max: i64, error: &'static str| {
        let number = args.get(at).and_then(protocol::parse_i64).filter(|number| (1..=max).contains(number));
        number.map(|number| number as usize).ok_or(error)
    };
    if args.len() < 4 || !args.is(2, "metrics") {
        return Err("ERR METRICS parameter is required");
    }
    let mut at = 4 + number(3, 2, "ERR METRICS count must be > 0 and <= 2")?;
    if at > args.len() {
        return Err("ERR METRICS count does not match number of metric types provided");
    }
    let (by_time, by_bytes) = match ["cpu", "net"].map(|name| (4..at).filter(|it| args.is(*it, name)).count())
    {
        [2, _] => return Err("ERR METRICS CPU defined more than once!"),
        [_, 2] => return Err("ERR METRICS NET defined more than once!"),
        [0, 0] => return Err("ERR METRICS no valid metrics passed. Supported: CPU|NET"),
        [cpu, net] => (cpu > 0, net > 0),
    };
    let mut options =
        Options { by_time, by_bytes, count: super::COUNT_DEFAULT, sample_ratio: 1, ..Options::default() };
    while at < args.len() {
        let is = |name| at + 1 < args.len() && args.is(at, name);
        if is("count") {
            options.count = number(at + 1, COUNT_MAX, "ERR COUNT must be between 1 and 64")?;
        } else if is("duration") {
            let seconds = number(at + 1, SECONDS_MAX, "ERR DURATION must be between 1 and 1000000")?;
            options.duration = Some(Duration::from_secs(seconds as u64));
        } else if is("sample") {
            options.sample_ratio =
                number(at + 1, i32::MAX.into(), "ERR SAMPLE ratio must be positive")? as u64;
        } else if is("slots") {
            let count = number(
                at + 1,
                (args.len() - at - 2) as i64,
                "ERR SLOTS count does not match the slots given",
            )?;
            for arg in args.iter().skip(at + 2).take(count) {
                let slot = protocol::parse_i64(arg).and_then(|slot| u16::try_from(slot).ok());
                options.slots.insert(
                    slot.filter(|slot| *slot <= LAST_SLOT).ok_or("ERR Invalid or out of range slot")?,
                );
            }
            at += count;
        } else {
            return Err("ERR syntax error");
        }
        at += 2;
    }
    Ok(options)
}

/// The integer fields of GET. `count` is not among Redis's: merging the nodes' rankings needs it.
fn totals(report: &Report) -> Vec<(&'static str, u64)> {
    let Report { options, costs: [all, selected, sampled], .. } = report;
    let has_slots = !options.slots.is_empty();
    let has_samples = has_slots && options.sample_ratio > 1;
    let fields = [
        (true, "tracking-active", u64::from(report.is_active)),
        (true, "sample-ratio", options.sample_ratio),
        (true, "count", options.count as u64),
        (has_samples, "sampled-commands-selected-slots-us", sampled.nanos / 1_000),
        (has_slots, "all-commands-selected-slots-us", selected.nanos / 1_000),
        (true, "all-commands-all-slots-us", all.nanos / 1_000),
        (has_samples, "net-bytes-sampled-commands-selected-slots", sampled.bytes),
        (has_slots, "net-bytes-all-commands-selected-slots", selected.bytes),
        (true, "net-bytes-all-commands-all-slots", all.bytes),
        (true, "collection-start-time-unix-ms", report.started_at.0),
        (true, "collection-duration-ms", report.elapsed.as_millis() as u64),
        (options.by_time, "total-cpu-time-user-ms", report.cpu.0.as_millis() as u64),
        (options.by_time, "total-cpu-time-sys-ms", report.cpu.1.as_millis() as u64),
        (options.by_bytes, "total-net-bytes", all.bytes),
    ];
    fields.into_iter().filter(|field| field.0).map(|(_, name, value)| (name, value)).collect()
}

/// Whether an integer field of GET is summed over the nodes; otherwise the greatest value counts.
pub fn is_summed(field: &[u8]) -> bool {
    !matches!(field, b"tracking-active" | b"sample-ratio" | b"count") && !field.starts_with(b"collection-")
}

fn get(host: &mut dyn Host, _: Args<'_>, reply: &mut Reply<'_>) {
    let Some(mut report) = host.hot_key_report() else { return reply.null() };
    let totals = totals(&report);
    let options = &report.options;
    reply.array(1);
    reply.map(totals.len() + 1 + usize::from(options.by_time) + usize::from(options.by_bytes));
    for (name, value) in totals {
        reply.bulk(name.as_bytes());
        reply.integer(value as i64);
    }
    let slots: Vec<u16> =
        (0..=LAST_SLOT).filter(|slot| options.slots.is_empty() || options.slots.contains(slot)).collect();
    let ranges = slots.chunk_by(|a, b| a + 1 == *b);
    reply.bulk(b"selected-slots");
    reply.array(ranges.clone().count());
    for range in ranges {
        reply.array(range.len().min(2));
        for slot in range.first().into_iter().chain(range.iter().skip(1).next_back()) {
            reply.integer(i64::from(*slot));
        }
    }
    if options.by_time {
        report.by_time.iter_mut().for_each(|(_, time)| *time = time.div_ceil(1_000));
        reply.bulk(b"by-cpu-time-us");
        super::answer(&report.by_time, reply);
    }
    if options.by_bytes {
        reply.bulk(b"by-net-bytes");
        super::answer(&report.by_bytes, reply);
    }
}
