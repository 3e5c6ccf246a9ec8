//! Keeping to `maxmemory`: before commands that need room, and between turns.

use super::Worker;
use crate::eviction::Room;
use crate::stats::Counter;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a command waits for room while there is much more data than the limit allows.
const EVICTING_MAX: Duration = Duration::from_millis(5);

impl Worker {
    /// Reads the directives that may change while the server runs.
    pub(super) fn refresh_limits(&mut self) {
        self.limits_version = self.shared.limits_version.load(Ordering::Acquire);
        self.limits = self.shared.platform.limits();
        self.shared.set_eviction_policy(self.limits.eviction);
        self.shared.refresh_events();
    }

    /// Whether it has to tell the evictor of keys between its turns. One worker is enough for that.
    pub(super) fn enrols(&self) -> bool {
        self.index == 0 && self.shared.is_enrolling()
    }

    /// Whether there is no room for more data, and none could be made by eviction.
    pub(super) fn is_out_of_memory(&mut self) -> bool {
        match self.make_room(EVICTING_MAX) {
            Room::Enough => false,
            Room::Soon => {
                // Or writes could outrun the thread that frees.
                self.shared.platform.yield_to_freeing();
                false
            }
            Room::None => {
                // Before a client is told so, look whether CONFIG SET has changed limit or policy since the last tick.
                self.refresh_limits();
                self.make_room(EVICTING_MAX) == Room::None
            }
        }
    }

    /// Whether the next few commands may run without a look at which of them need room.
    pub(super) fn has_room(&mut self) -> bool {
        self.make_room(EVICTING_MAX) == Room::Enough
    }

    /// Makes room by eviction if there is none, for about as long as `patience`. What is still too much then is evicted in the
    /// next turns.
    pub(super) fn make_room(&mut self, patience: Duration) -> Room {
        self.is_evicting = false;
        let limit = self.limits.memory_bytes_max;
        if limit == 0 || self.shared.memory_used() <= limit {
            return Room::Enough;
        }
        let (mut count, pump) = (0, &mut self.pump);
        let room = self.shared.make_room(limit, (self.now, patience), &mut |evicted| {
            count += 1;
            pump.extend(evicted);
        });
        self.stat(Counter::Evicted, count);
        self.is_evicting = count > 0 && self.shared.memory_used() > limit;
        room
    }
}
