//! The driver's internals: handles the engine's requests and notifications, and the driver's own timers.
//!
//! Kept apart from the public calls, which decide when; this decides what follows.

use super::effects::{Effects, Note};
use super::report::{Event, MemberState, Outputs};
use super::timers::Due;
use super::{Engine, Gossip, Identity, LOCAL_HEALTH_MAX, config};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;
use stdx::{Mono, NodeId, Wall};

/// Known members that an idle node announces itself to in one round.
const KNOCKS_MAX: usize = 8;

impl Gossip {
    /// Whether the timer would end a suspicion that was already refuted. The engine keeps such a member alive
    /// but still notifies it that it is down (foca 2.0.0, `handle_timer`), causing a needless rejoin.
    pub(super) fn is_refuted(&self, timer: &foca::Timer<Identity>) -> bool {
        let foca::Timer::ChangeSuspectToDown { member_id, incarnation, .. } = timer else { return false };
        !self.engine.iter_membership_state().any(|member| {
            member.id() == member_id
                && member.incarnation() == *incarnation
                && member.state() == foca::State::Suspect
        })
    }

    /// Announces to unanswered seeds and, while the engine is idle, to known members. The engine stops
    /// sending when its last member is gone, or when peers have declared this node down, until it receives a
    /// message. Without this, separated nodes would never find each other again.
    pub(super) fn knock(&mut self, now: Mono) {
        let mut targets: Vec<SocketAddr> = self.seeds_pending().map(|(seed, _)| seed).collect();
        if !self.timers.are_probing() {
            let mut known: Vec<&Identity> =
                self.members().filter(|(_, state)| *state != MemberState::Left).map(|(id, _)| id).collect();
            known.sort();
            let start = self.knocks.checked_rem(known.len()).unwrap_or(0);
            let chosen = known.iter().cycle().skip(start).take(known.len().min(KNOCKS_MAX));
            targets.extend(chosen.map(|identity| identity.gossip));
            self.knocks = start + KNOCKS_MAX;
        }
        for target in targets {
            self.note_fault(|engine, effects| engine.announce(Identity::unknown(target), effects));
        }
        let wait = self.seeds.next_round(Duration::from_millis(self.timing.join_retry_ms));
        self.timers.set_join(now + wait);
    }

    /// Gives every suspicion a timer, at the longest timeout. The engine drops its timers when peers declare
    /// this node down, and leaves a gossiped suspicion to its originator, which may have failed (foca 2.0.0).
    /// A healthy member declared down this way learns of it and rejoins. `token` is the current timer token.
    fn adopt_suspicions(&mut self, token: foca::TimerToken, now: Mono) {
        let patience = Duration::from_millis(self.timing.suspect_ms) * (LOCAL_HEALTH_MAX + 1);
        let members = self.engine.iter_membership_state();
        for member in members.filter(|member| member.state() == foca::State::Suspect) {
            let member_id = member.id().clone();
            let incarnation = member.incarnation();
            let end = foca::Timer::ChangeSuspectToDown { member_id, incarnation, token };
            if !self.timers.has(&end) {
                self.timers.add(now + patience, Due::Engine(end));
            }
        }
    }

    fn knock_soon(&mut self, now: Mono) {
        self.seeds.start_over();
        self.timers.set_join(now + Duration::from_millis(self.timing.join_retry_ms));
    }

    pub(super) fn say_farewell(&mut self, now: Mono) {
        let Some(rounds) = self.farewells.as_mut() else { return };
        *rounds = rounds.saturating_sub(1);
        let more = *rounds > 0;
        // With an empty backlog, send nothing: an empty message would look like a sign of life.
        if self.engine.updates_backlog() > 0 {
            self.note_fault(|engine, effects| engine.gossip(effects));
        }
        if more {
            self.timers.add(now + Duration::from_millis(self.timing.gossip_ms), Due::Farewell);
        }
    }

    pub(super) fn note_fault(
        &mut self,
        call: impl FnOnce(&mut Engine, &mut Effects) -> Result<(), foca::Error>,
    ) {
        if let Err(error) = call(&mut self.engine, &mut self.effects) {
            self.stats.engine_faults += 1;
            tracing::warn!(%error, "the membership engine could not send");
        }
    }

    /// Carries out what the engine asked for since the last time.
    pub(super) fn carry_out(&mut self, now: Mono, wall: Wall, out: &mut Outputs) {
        let mut probing = None;
        for (after, timer) in self.effects.timers.drain(..) {
            if let foca::Timer::ProbeRandomMember(token) = timer {
                probing = Some(token);
            }
            self.timers.add(now + after, Due::Engine(timer));
        }
        if let Some(token) = probing {
            self.adopt_suspicions(token, now);
        }
        let own = self.engine.identity().node;
        for (to, message) in self.effects.messages.drain(..) {
            // The engine remembers our former identities as dead members and may try to talk to them.
            if to.node != own {
                for datagram in self.sealer.seal_for(to.node, wall, &message) {
                    self.stats.sent += 1;
                    self.stats.sent_bytes += datagram.len() as u64;
                    out.datagrams.push((to.gossip, datagram));
                }
            }
        }
        let mut notes = std::mem::take(&mut self.effects.notes).into_iter().peekable();
        while let Some(note) = notes.next() {
            let down_next = notes.peek().and_then(|next| match next {
                Note::Down(identity) => Some(identity.node),
                _ => None,
            });
            self.react(note, down_next, now, &mut out.events);
        }
        for event in self.inbox.delivered.try_iter() {
            self.stats.user_events += 1;
            out.events.push(event);
        }
        self.inbox.queued.store(self.engine.custom_broadcast_backlog(), Ordering::Relaxed);
        self.tune();
    }

    /// Turns an engine note into events and counters. `down_next` is the node that the next note marks down.
    fn react(&mut self, note: Note, down_next: Option<NodeId>, now: Mono, events: &mut Vec<Event>) {
        let own = self.engine.identity().node;
        match note {
            Note::Up(identity) if identity.node != own && !identity.leaving => {
                self.announced.insert(identity.node, identity.clone());
                events.push(Event::Up(identity));
            }
            Note::Down(identity) => {
                if self.announced.remove(&identity.node).is_some() {
                    events.push(if identity.leaving { Event::Left(identity) } else { Event::Down(identity) });
                }
            }
            // A leaving identity is followed by `Down`, and so may be a late update about a newer identity.
            Note::Renamed { new, .. } if new.leaving || down_next == Some(new.node) => {}
            Note::Renamed { old, new } => {
                if let Some(known) = self.announced.get_mut(&new.node) {
                    *known = new.clone();
                    let restarted = old.incarnation != new.incarnation;
                    events.push(Event::Renamed { old, new: new.clone() });
                    if restarted {
                        events.push(Event::Up(new));
                    }
                }
            }
            Note::Rejoined(identity) => {
                self.swim_incarnation = 0;
                events.push(Event::SelfDown(identity));
                self.knock_soon(now);
            }
            Note::Alone if self.farewells.is_none() => self.knock_soon(now),
            Note::ProbeAnswered => {
                self.stats.probes_answered += 1;
                self.health.probe_answered();
            }
            Note::ProbeFailed(target) => {
                self.stats.probes_failed += 1;
                self.health.probe_failed(target, Duration::from_millis(self.timing.probe_period_ms), now);
            }
            Note::Incarnation(incarnation) => {
                if incarnation > self.swim_incarnation {
                    self.stats.refutations += 1;
                    self.health.refuted();
                }
                self.swim_incarnation = incarnation;
            }
            Note::Up(_) | Note::Alone => {}
        }
    }

    /// Adapts the suspicion timeout to local health, and the retransmission count to the cluster size.
    fn tune(&mut self) {
        let members = self.engine.num_members();
        let wanted = (self.health.score(), config::transmissions(members).get());
        if wanted != self.tuned {
            self.tuned = wanted;
            let config = config::engine_config(&self.timing, members, wanted.0 + 1);
            self.engine.set_config(config).expect("only what the engine lets change at run time differs");
        }
    }
}
