//! `HOTKEYS START`: the time and bytes of the commands that this node executes, by key.
//!
//! While it is active the fast paths are closed, since they do not time single commands.

use crate::observation::Telemetry;
use crate::observation::hot_keys::HotKeys;
use crate::shared::shortcuts::Reason;
use commands::info::{CpuInfo, HotKeysInfo, InfoData};
use commands::top_keys::tracking::{Cost, Options, Report};
use commands::{Args, Command};
use std::time::Duration;
use stdx::crc16::slot_of;
use stdx::{Mono, Random, Wall};

/// The measurements since one START.
pub(super) struct Tracking {
    options: Options,
    started_at: Wall,
    started: (Mono, CpuInfo),
    stopped: Option<(Mono, CpuInfo)>,
    random: Random,
    costs: [Cost; 3],
    by_time: HotKeys,
    by_bytes: HotKeys,
    /// The time spent on counting.
    overhead: Duration,
}

impl Tracking {
    /// Counts a command. Its keys share its cost equally.
    fn add(&mut self, keys: &[&[u8]], cost: Cost) {
        let slots = &self.options.slots;
        let is_selected = |key: &&&[u8]| slots.is_empty() || slots.contains(&slot_of(key).0);
        let has_selected = keys.iter().any(|key| is_selected(&key));
        let is_sampled = has_selected && self.random.below(self.options.sample_ratio) == 0;
        for (total, counts) in self.costs.iter_mut().zip([true, has_selected, is_sampled]) {
            if counts {
                total.nanos += cost.nanos;
                total.bytes += cost.bytes;
            }
        }
        for key in keys.iter().filter(|key| is_sampled && is_selected(key)) {
            self.by_time.count(key, cost.nanos as f64 / keys.len() as f64);
            self.by_bytes.count(key, cost.bytes as f64 / keys.len() as f64);
        }
    }
}

impl Telemetry {
    /// Whether every command must be passed to [`Telemetry::track_hot_keys`].
    #[inline]
    pub(crate) fn is_tracking_hot_keys(&self) -> bool {
        self.node.shortcuts.has(Reason::HotKeyTracking)
    }

    /// Counts a command that began at `started` and has just written a reply of `reply_bytes`.
    #[cold]
    pub(crate) fn track_hot_keys(
        &self,
        command: &Command,
        args: Args<'_>,
        started: Mono,
        reply_bytes: usize,
    ) {
        let ended = self.node.clock.mono();
        let nanos = ended.0 - started.0;
        let keys: Vec<&[u8]> = command.key_positions(args).filter_map(|at| args.get(at)).collect();
        if let Some(tracking) = self.tracking.lock().as_mut().filter(|it| it.stopped.is_none()) {
            tracking.add(&keys, Cost { nanos, bytes: (request_bytes(args) + reply_bytes) as u64 });
            tracking.overhead += self.node.clock.mono().since(ended);
        }
    }

    /// See [`commands::host::Host::replace_hot_key_tracking`].
    pub(crate) fn replace_hot_key_tracking(&self, options: Option<Options>) -> bool {
        let started = self.clock_and_cpu();
        let mut tracking = self.tracking.lock();
        if self.is_tracking_hot_keys() {
            return false;
        }
        *tracking = options.map(|options| Tracking {
            options,
            started_at: self.node.clock.wall(),
            started,
            stopped: None,
            random: Random::system(),
            costs: Default::default(),
            by_time: HotKeys::default(),
            by_bytes: HotKeys::default(),
            overhead: Duration::ZERO,
        });
        self.node.shortcuts.set(Reason::HotKeyTracking, tracking.is_some());
        true
    }

    /// Stops measuring; false if it was not active.
    pub(crate) fn stop_hot_key_tracking(&self) -> bool {
        let stopped = self.clock_and_cpu();
        let mut tracking = self.tracking.lock();
        if let Some(tracking) = &mut *tracking {
            tracking.stopped.get_or_insert(stopped);
        }
        self.node.shortcuts.set(Reason::HotKeyTracking, false)
    }

    /// Stops measuring once the DURATION is over.
    pub(crate) fn time_out_hot_key_tracking(&self, now: Mono) {
        let is_over = |it: &Tracking| it.options.duration.is_some_and(|limit| it.started.0 + limit <= now);
        if self.is_tracking_hot_keys() && self.tracking.lock().as_ref().is_some_and(is_over) {
            self.stop_hot_key_tracking();
        }
    }

    pub(crate) fn hot_keys_info(&self) -> Option<HotKeysInfo> {
        let tracking = self.tracking.lock();
        tracking.as_ref().map(|it| HotKeysInfo { is_active: it.stopped.is_none(), overhead: it.overhead })
    }

    /// The results so far.
    pub(crate) fn hot_key_report(&self) -> Option<Report> {
        let now = self.clock_and_cpu();
        let tracking = self.tracking.lock();
        let it = tracking.as_ref()?;
        let (from, before) = &it.started;
        let (to, after) = it.stopped.as_ref().unwrap_or(&now);
        Some(Report {
            options: it.options.clone(),
            is_active: it.stopped.is_none(),
            started_at: it.started_at,
            elapsed: to.since(*from),
            cpu: (after.user.saturating_sub(before.user), after.system.saturating_sub(before.system)),
            costs: it.costs,
            by_time: it.by_time.greatest(it.options.count),
            by_bytes: it.by_bytes.greatest(it.options.count),
        })
    }

    fn clock_and_cpu(&self) -> (Mono, CpuInfo) {
        let mut info = InfoData::default();
        self.node.platform.complete_info(&mut info);
        (self.node.clock.mono(), info.cpu)
    }
}

/// The size of a request as an array of bulk strings.
fn request_bytes(args: Args<'_>) -> usize {
    let header = |number: usize| "$0\r\n".len() + number.checked_ilog10().unwrap_or(0) as usize;
    header(args.len()) + args.iter().map(|arg| header(arg.len()) + arg.len() + 2).sum::<usize>()
}
