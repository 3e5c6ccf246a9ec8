//! Wake-ups and reservations in one partition, without workers.

use super::*;
use effect::{Effect, Elements, StreamChange, StreamId};

const NOW: Wall = Wall(1);
const LINK: SlabId = SlabId { index: 7, generation: 1 };

/// A partition with clients that wait for one key.
struct Fixture {
    state: State,
    place: Place,
}

/// A client of this node that pops from a sorted set. Its number is also its age.
fn taker(number: u32) -> Client {
    let owner = Owner::Blocked(SlabId { index: number, generation: 0 });
    let reply_to = ReplyTo { worker: 0, owner, slot: u64::from(number) };
    Client {
        since: u64::from(number),
        reply_to,
        key: ClientKey::of(reply_to, 0),
        take: Some(Take { count: 1, pushes_behind: None }),
        moves: false,
        queued_at: stdx::Mono(0),
        is_behind_transaction: false,
        group: None,
        claim: None,
        kind: Some(Kind::SortedSet),
        wants_token: None,
        reservation: None,
    }
}

fn reader(number: u32) -> Client {
    Client { take: None, kind: None, ..taker(number) }
}

fn over_link(client: Client) -> Client {
    let reply_to = ReplyTo { owner: Owner::Link(LINK), ..client.reply_to };
    Client { reply_to, key: ClientKey::of(reply_to, client.since as u32), ..client }
}

impl Fixture {
    fn new(clients: impl IntoIterator<Item = Client>) -> Fixture {
        let mut state = State::new(1);
        let place = (0, state.store.hash(b"key"));
        clients.into_iter().for_each(|client| state.blocked.add(place, b"key", client));
        Fixture { state, place }
    }

    /// The numbers of the clients that `step` wakes.
    fn woken_by(&mut self, step: impl FnOnce(&mut State, &mut Vec<Wake>)) -> Vec<u64> {
        let mut woken = Vec::new();
        step(&mut self.state, &mut woken);
        woken
            .into_iter()
            .map(|it| crate::base::wakes(it).0)
            .filter(|it| it.owner != Owner::Retry)
            .map(|it| it.slot)
            .collect()
    }

    fn apply(&mut self, effect: &Effect<'_>) -> Vec<u64> {
        self.state.store.apply(effect, self.place.1, NOW);
        self.state.blocked.note(&[Touched::by(effect, self.place.1)]);
        self.woken_by(|state, woken| state.wake_blocked(NOW, woken))
    }

    fn put(&mut self, members: &[&[u8]]) -> Vec<u64> {
        let scored: Vec<&[u8]> = members.iter().flat_map(|member| [&[0; 8][..], member]).collect();
        let elements = Elements::words(&scored);
        self.apply(&Effect::PutElements { db: 0, key: b"key", kind: Kind::SortedSet, elements })
    }

    fn change_stream(&mut self, change: StreamChange<'_>) -> Vec<u64> {
        self.apply(&Effect::ChangeStream { db: 0, key: b"key", change })
    }

    fn leave(&mut self, client: &Client) -> Vec<u64> {
        let place = self.place;
        let key = client.key.expect("it has a key");
        self.woken_by(|state, woken| state.end_attempt(place, key, NOW, woken))
    }

    fn sweeps(&mut self, count: usize) -> Vec<u64> {
        self.woken_by(|state, woken| (0..count).for_each(|_| _ = state.sweep_blocked(NOW, false, woken)))
    }

    fn holds(&mut self, client: &Client, mode: Mode) -> bool {
        let intent =
            Intent { client: client.key, worker: 0, mode, properties: Properties::NONE, is_in_burst: false };
        self.state.is_reserved(self.place, &intent, NOW)
    }
}

#[test]
fn clients_that_pop_are_woken_and_served_in_order() {
    let mut it = Fixture::new([3, 1, 2, 4].map(taker).map(over_link).into_iter().chain([reader(9)]));
    let [first, second, third, stranger] = [1, 2, 3, 5].map(taker).map(over_link);
    assert!(it.sweeps(1).is_empty() && !it.holds(&stranger, Mode::Exclusive));
    assert_eq!(it.put(&[b"a", b"b"]), [1, 2, 9]);
    assert!(!it.holds(&first, Mode::Exclusive));
    assert!(it.holds(&second, Mode::Exclusive) && it.holds(&stranger, Mode::Shared));
    // It has taken nothing, so its element goes to the next.
    assert_eq!(it.leave(&first), [3]);
    assert!(!it.holds(&second, Mode::Exclusive) && it.holds(&third, Mode::Exclusive));
    assert_eq!(it.woken_by(|state, woken| state.wake_all_blocked(woken)), [4]);
    assert!(it.state.blocked.is_empty() && !it.state.blocked.has_reservations());
}

#[test]
fn clients_that_only_a_write_can_wake_need_no_sweep() {
    let mut it = Fixture::new([taker(1), reader(2)]);
    let needs_sweep = |it: &mut Fixture| it.state.sweep_blocked(NOW, true, &mut Vec::new());
    assert!(!needs_sweep(&mut it));
    assert_eq!(it.put(&[b"a"]), [1, 2]);
    assert!(needs_sweep(&mut it), "a reservation can run out");
}

#[test]
fn a_silent_link_holds_up_a_key_once() {
    let mut it = Fixture::new([over_link(taker(1)), over_link(taker(2)), taker(3), taker(4)]);
    assert_eq!(it.put(&[b"a"]), [1]);
    assert!(it.sweeps(4).is_empty(), "it may come yet");
    assert_eq!(it.sweeps(1), [2, 3]);
    assert!(!it.holds(&taker(3), Mode::Exclusive) && it.holds(&taker(4), Mode::Exclusive));
}

#[test]
fn an_entry_wakes_one_consumer_of_each_group() {
    let mut it = Fixture::new([]);
    let id = |ms| StreamId { ms, ..StreamId::MIN };
    let append = |ms| StreamChange::Append { id: id(ms), fields: Elements::words(&[b"f", b"v"]) };
    let read = |group, ms| StreamChange::PutGroup { group, last: id(ms), read: None };
    for (group, numbers) in [(b"a", 1..6), (b"b", 11..16)] {
        it.change_stream(read(group, 0));
        for number in numbers {
            it.state.blocked.add(
                it.place,
                b"key",
                Client { group: Some(group[..].into()), ..reader(number) },
            );
        }
    }
    assert_eq!(it.change_stream(append(1)), [1, 11]);
    assert!(it.change_stream(read(b"a", 1)).is_empty());
    assert!(it.leave(&reader(1)).is_empty(), "11 is still on its way");
    assert_eq!(it.change_stream(append(2)), [2, 12]);
    // None of them retries.
    assert!(it.sweeps(4).is_empty());
    assert_eq!(it.sweeps(1), [3, 13]);
    assert_eq!(it.change_stream(StreamChange::RemoveGroup { group: b"a" }), [4, 5, 14]);
}

#[test]
fn clients_of_other_types_and_of_lost_links_are_not_woken() {
    let mut it =
        Fixture::new([Client { kind: Some(Kind::List), ..taker(1) }, reader(2), over_link(reader(3))]);
    assert!(it.woken_by(|state, woken| state.forget_blocked_on_link(0, LINK, NOW, woken)).is_empty());
    let change = StreamChange::RemoveConsumer { group: b"g", consumer: b"c" };
    it.state.blocked.note(&[Touched::by(&Effect::ChangeStream { db: 0, key: b"key", change }, it.place.1)]);
    assert!(it.woken_by(|state, woken| state.wake_blocked(NOW, woken)).is_empty());
    assert_eq!(it.put(&[b"a"]), [2]);
    assert!(it.sweeps(1).is_empty());
    // A woken reader holds up writes only.
    assert!(it.holds(&taker(5), Mode::Exclusive) && !it.holds(&taker(5), Mode::Shared));
}

#[test]
fn a_claim_takes_no_element_that_came_after_its_poll() {
    let mut it = Fixture::new([taker(2)]);
    assert_eq!(it.put(&[b"a"]), [2]);
    it.state.poll(it.place, b"key", &taker(2), NOW, stdx::Mono(0));
    it.state.blocked.add(it.place, b"key", taker(1));
    assert_eq!(it.put(&[b"b"]), [1]);
    assert!(it.state.blocked.is_reserved_for(it.place, taker(2).key));
    it.apply(&Effect::DropElements {
        db: 0,
        key: b"key",
        kind: Kind::SortedSet,
        elements: Elements::words(&[b"a"]),
    });
    it.leave(&taker(1));
    assert!(!it.state.blocked.is_reserved_for(it.place, taker(2).key));
}

#[test]
fn a_poll_allows_no_claim_once_a_mover_has_gone_ahead() {
    for moves in [false, true] {
        let (ahead, behind) = (Client { moves, ..taker(1) }, taker(2));
        let mut it = Fixture::new([ahead.clone(), behind.clone()]);
        assert_eq!(it.put(&[b"a", b"b"]), [1, 2]);
        assert_eq!(
            it.state.poll(it.place, b"key", &behind, NOW, stdx::Mono(0)).0,
            crate::wire::poll::Finding::Reserved
        );
        it.leave(&ahead);
        assert_eq!(it.state.blocked.is_reserved_for(it.place, behind.key), !moves);
    }
}

#[test]
fn a_client_that_came_behind_a_transaction_counts_as_queued_from_the_poll_that_finds_the_key_empty() {
    use crate::wire::poll::Finding;
    let client = Client { is_behind_transaction: true, ..taker(1) };
    let mut it = Fixture::new([client.clone()]);
    let mut poll = |now| it.state.poll(it.place, b"key", &client, NOW, stdx::Mono(now));
    assert_eq!(poll(5), (Finding::Emptied, Some(stdx::Mono(5))));
    assert_eq!(poll(9), (Finding::Empty, Some(stdx::Mono(5))));
}
