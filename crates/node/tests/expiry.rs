//! Many keys with one expiry time are removed in slices; the worker asks for turns until none is left.

mod single;

use node::{Shared, SlabId, Worker};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Clock, PartitionId, Wall};

const START: Wall = Wall(1_700_000_000_000);
const KEYS: u64 = 20_000;
/// More than any slice may remove when turns are short.
const SLICE_MAX: i64 = 200;

fn ask(worker: &mut Worker, key: SlabId, commands: &[Vec<String>]) -> Vec<u8> {
    let mut input = Vec::new();
    commands.iter().for_each(|words| protocol::encode_command(&mut input, words));
    worker.begin_turn();
    worker.input(key).expect("open").extend_from_slice(&input);
    worker.process(key);
    worker.end_turn();
    worker.take_flush(&mut Vec::new());
    std::mem::take(worker.output(key).expect("open"))
}

fn keys_held(worker: &mut Worker, key: SlabId) -> i64 {
    let reply = ask(worker, key, &[vec!["DBSIZE".into()]]);
    let text = String::from_utf8(reply).expect("digits");
    text.trim_start_matches(':').trim_end().parse().expect("a number")
}

fn words(number: u64, deadline: u64) -> Vec<String> {
    vec!["SET".into(), format!("key:{number}"), "v".into(), "PXAT".into(), deadline.to_string()]
}

#[test]
fn keys_that_expire_together_are_removed_in_slices() {
    for workers in [1, 2] {
        let clock = Clock::manual(START);
        let mut worker = single::single_node(clock.clone(), workers);
        let key = worker.accept(String::new(), String::new(), 0).expect("there is room");
        let sets: Vec<_> = (0..KEYS).map(|number| words(number, START.0 + 10_000)).collect();
        sets.chunks(1_000).for_each(|sets| drop(ask(&mut worker, key, sets)));
        let lasting = ["SET", "lasting", "v"].map(str::to_owned).to_vec();
        ask(&mut worker, key, &[lasting]);
        worker.tick();
        let held_at_first = keys_held(&mut worker, key);
        assert_eq!(held_at_first, KEYS as i64 + 1, "nothing is due");

        clock.advance(Duration::from_secs(11));
        let (mut held, mut slices) = (held_at_first, 0);
        worker.tick();
        while worker.next_tick() <= clock.mono() {
            let now_held = keys_held(&mut worker, key);
            assert!((0..=SLICE_MAX).contains(&(held - now_held)), "{held} keys, then {now_held}");
            (held, slices) = (now_held, slices + 1);
            clock.advance(Duration::from_micros(100));
            worker.tick();
        }
        assert!(slices > 50, "{slices} slices");
        // The second worker's half of the partitions is not this one's to clean.
        let left = keys_held(&mut worker, key) - 1;
        assert!(if workers == 1 {
            left == 0
        } else {
            (KEYS as i64 * 4 / 10..KEYS as i64 * 6 / 10).contains(&left)
        });
        let reply = ask(&mut worker, key, &[["GET", "lasting"].map(str::to_owned).to_vec()]);
        assert_eq!(reply, b"$1\r\nv\r\n");
    }
}

#[test]
fn a_loop_with_long_turns_keeps_up() {
    let clock = Clock::manual(START);
    let mut worker = single::single_node(clock.clone(), 1);
    let key = worker.accept(String::new(), String::new(), 0).expect("there is room");
    // Each turn takes 2 ms and writes 1,500 keys that live for 20 ms.
    for turn in 0..150u64 {
        let at = clock.wall().0 + 20;
        let sets: Vec<_> = (0..1_500).map(|number| words(turn * 1_500 + number, at)).collect();
        ask(&mut worker, key, &sets);
        clock.advance(Duration::from_millis(2));
        if clock.mono() >= worker.next_tick() {
            worker.tick();
        }
    }
    // Alive are those of ten turns; a round begins every 50 ms, in which 25 turns' keys become due.
    let held = keys_held(&mut worker, key);
    assert!(held < 1_500 * 60, "{held}");
}

#[test]
fn a_worker_that_is_behind_is_helped() {
    let (clock, platform) = (Clock::manual(START), Arc::new(single::platform::TestPlatform::default()));
    let shared = Shared::new(single::config(2), clock.clone(), platform, 7);
    shared.apply_map(Arc::new(single::map()));
    let own = usize::from(PartitionId::of_key(b"t", 256).0) % 2;
    let mut other = Worker::new(1 - own, Arc::clone(&shared));
    let key = other.accept(String::new(), String::new(), 0).expect("there is room");
    let set = |number| ["SET", &format!("{{t}}{number}"), "v", "PX", "1"].map(str::to_owned).to_vec();
    ask(&mut other, key, &(0..1_000).map(set).collect::<Vec<_>>());
    // The owner gets to one slice each time.
    for (wait_ms, is_helped) in [(500, false), (600, true)] {
        let mut owner = Worker::new(own, Arc::clone(&shared));
        clock.advance(Duration::from_millis(wait_ms));
        owner.tick();
        (0..20).for_each(|_| other.tick());
        assert_eq!(keys_held(&mut other, key) == 0, is_helped);
    }
}

#[test]
fn a_worker_at_rest_wakes_seldom_and_removes_a_key_on_time() {
    /// Gives the worker only the turns that it asks for, and counts them.
    fn turns_until(worker: &mut Worker, clock: &Clock, millis: u64) -> usize {
        let (end, mut turns) = (clock.mono() + Duration::from_millis(START.0 + millis - clock.wall().0), 0);
        while worker.next_tick() <= end {
            clock.advance(worker.next_tick().since(clock.mono()).max(Duration::from_micros(100)));
            worker.tick();
            turns += 1;
        }
        clock.advance(end.since(clock.mono()));
        turns
    }
    // The partitions are looked at twice a second anyway, so some of these fall between two looks.
    for due in (5_000..5_500).step_by(100) {
        let clock = Clock::manual(START);
        let mut worker = single::single_node(clock.clone(), 1);
        let key = worker.accept(String::new(), String::new(), 0).expect("there is room");
        ask(&mut worker, key, &[words(0, START.0 + due), words(1, START.0 + 60_000)]);
        turns_until(&mut worker, &clock, 2_000);
        let turns = turns_until(&mut worker, &clock, 4_000);
        assert!(turns <= 24, "{turns} turns in two seconds");
        turns_until(&mut worker, &clock, due + 110);
        assert_eq!(keys_held(&mut worker, key), 1, "due at {due} ms");
    }
}
