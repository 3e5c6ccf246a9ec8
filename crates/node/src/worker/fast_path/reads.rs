//! Reads of the fast lane that wait for nothing: runs of GET, and MGET.
//!
//! These are functions of their own, and never inlined, because their loops are so short that a register more or less shows.

use super::batch::{BRIEF_BYTES_MAX, Closed, Lane};
use super::parsed_batch::{Ahead, Step};
use crate::base::key_location::Spot;
use crate::partition::State;
use crate::partition::locks::Wandering;
use crate::shared::routing::Routing;
use commands::express::{self, Client, Express};
use protocol::Reply;
use store::Wanted;

impl Lane<'_> {
    /// Runs the GETs that `steps` begin with, as long as what they see is committed and a string or nothing, and says how many.
    ///
    /// The same as [`Lane::express`] without all that others may need.
    #[inline(never)]
    pub(crate) fn get_run(
        &mut self,
        routing: &Routing,
        ahead: &Ahead,
        steps: &[Step],
        input: &[u8],
        out: &mut Vec<u8>,
    ) -> usize {
        let mut ran = 0;
        for step in steps.iter().take_while(|step| step.express == Express::Get) {
            let Some((key, spot)) = ahead.key(step, input) else { break };
            let reign = routing.own_reign(spot.partition);
            let state =
                self.lock.go(self.cells, spot.partition).filter(|state| state.is_open_to_reads(reign));
            let Some(state) = state else { break };
            let start = out.len();
            let mut reply = Reply::new(out, self.version);
            let hit = express::get(&state.store, self.client, key, spot.locator, &mut reply);
            if out.get(start) == Some(&b'-') {
                out.truncate(start);
                break;
            }
            self.lookups.0 += u64::from(hit);
            self.lookups.1 += u64::from(!hit);
            self.closing.to_come.answered(false);
            ran += 1;
            if out.len() - start > BRIEF_BYTES_MAX {
                break;
            }
        }
        ran
    }

    /// MGET of keys that are all here, with nothing uncommitted among them, if nobody else has one of their locks.
    #[inline(never)]
    pub(crate) fn get_many(
        &mut self,
        routing: &Routing,
        ahead: &Ahead,
        step: &Step,
        input: &[u8],
        out: &mut Vec<u8>,
    ) -> Option<Closed> {
        let spots = ahead.spots(step);
        if !spots.iter().all(|spot| spot.here) {
            return None;
        }
        let (words, source) = ahead.parsed(step, input)?;
        let start = out.len();
        let mut reply = Reply::new(out, self.version);
        let hits = if let Some(states) = self.lock.all(self.cells) {
            let states = spots.iter().map_while(|spot| states.get(usize::from(spot.partition.0)));
            reply_values(routing, self.client, spots, states.zip(words.from(source, 1)), &mut reply)
        } else {
            self.lock = Wandering::default();
            let locked = self.cells.try_lock_each(spots.iter().map(|spot| spot.partition))?;
            reply_values(routing, self.client, spots, locked.states().zip(words.from(source, 1)), &mut reply)
        };
        let Some(hits) = hits else {
            // Nobody has seen what was read so far.
            out.truncate(start);
            return None;
        };
        self.lookups.0 += hits;
        self.lookups.1 += spots.len() as u64 - hits;
        self.closing.to_come.answered(false);
        Some(Closed { waits: false, wrote: false, away: false })
    }
}

/// Answers with the values of keys, each with its spot and the state of its partition, and says how many there were. `None`, with the
/// reply unfinished, if one of them cannot be read at once.
#[inline(always)]
fn reply_values<'p>(
    routing: &Routing,
    client: Client,
    spots: &[Spot],
    keys: impl Iterator<Item = (&'p State, &'p [u8])>,
    reply: &mut Reply<'_>,
) -> Option<u64> {
    let mut open = 0;
    let wanted = spots.iter().zip(keys).map_while(|(spot, (state, key))| {
        state.is_open_to_reads(routing.own_reign(spot.partition)).then(|| {
            open += 1;
            Wanted { partition: &state.store, key, hash: spot.locator.hash() }
        })
    });
    reply.array(spots.len());
    let hits = express::get_many(wanted, client, reply);
    (open == spots.len()).then_some(hits)
}
