//! The heap against a model. Tests that look at spans have a heap of their own.

use super::blocks::{TAG_BYTES, size_for};
use super::span::SPAN_BYTES;
use super::*;
use crate::Random;
use std::rc::Rc;
use std::sync::Mutex;

/// A block filled with one byte, which is verified when it is freed.
struct Filled {
    block: NonNull<u8>,
    len: usize,
    byte: u8,
}

// SAFETY: it owns its block.
unsafe impl Send for Filled {}

impl Filled {
    fn new(spans: &Spans, cursor: &Cursor, len: usize, byte: u8) -> Filled {
        let block = spans.allocate(cursor, size_for(len) as u32);
        // SAFETY: the block is that long.
        unsafe { block.write_bytes(byte, len) };
        Filled { block, len, byte }
    }

    fn random(spans: &Spans, cursor: &Cursor, bits_max: u64, random: &mut Random) -> Filled {
        let len_max = 2 << random.below(bits_max);
        Filled::new(spans, cursor, random.below(len_max + 1) as usize, random.next_u64() as u8)
    }

    fn span(&self) -> &'static Span {
        // SAFETY: a span made it.
        unsafe { Span::of(self.block) }
    }
}

impl Drop for Filled {
    fn drop(&mut self) {
        // SAFETY: the block was allocated and written at this length.
        unsafe {
            assert!(std::slice::from_raw_parts(self.block.as_ptr(), self.len) == vec![self.byte; self.len]);
            self.span().free(self.block, size_for(self.len) as u32);
        }
    }
}

fn check(spans: &Spans, blocks: &[Filled]) {
    for span in spans.iter() {
        let own = blocks.iter().filter(|it| std::ptr::eq(it.span(), span));
        let sizes =
            own.map(|it| ((it.block.addr().get() % SPAN_BYTES - TAG_BYTES) as u32, size_for(it.len) as u32));
        span.try_lock().expect("no thread runs").blocks().check(sizes.clone().collect());
        let (live, holes) = span.live_and_holes();
        assert_eq!(live, sizes.map(|(_, size)| u64::from(size)).sum());
        assert!(live + holes <= span.limit() && span.limit() <= SPAN_BYTES as u64);
    }
}

fn compact(spans: &Spans, cursor: &Cursor, blocks: &mut [Filled]) -> u64 {
    let evacuation = Evacuation::of(spans);
    for block in blocks.iter_mut().filter(|it| it.span().is_evacuating()) {
        *block = Filled::new(spans, cursor, block.len, block.byte);
    }
    evacuation.gained_bytes()
}

fn touched_after_purge(spans: &Spans) -> u64 {
    spans.iter().for_each(Span::purge);
    Usage::of(spans).touched_bytes
}

#[test]
fn random_use_keeps_every_invariant() {
    static SPANS: Spans = Spans::new();
    for bits_max in [5, 8, 13, 19] {
        let (mut random, mut blocks) = (Random::seeded(bits_max), Vec::new());
        let cursors = [const { Cursor::new() }; 3];
        for round in 0..30 {
            let cursor = &cursors[random.below(3) as usize];
            // As if another thread were preempted with it.
            let locked = SPANS.iter().nth(random.below(6) as usize).and_then(Span::try_lock);
            for _ in 0..500 {
                if blocks.is_empty() || random.below(10) < if round % 10 < 6 { 7 } else { 3 } {
                    blocks.push(Filled::random(&SPANS, cursor, bits_max, &mut random));
                } else {
                    blocks.swap_remove(random.below(blocks.len() as u64) as usize);
                }
            }
            drop(locked);
            match random.below(4) {
                0 => _ = compact(&SPANS, cursor, &mut blocks),
                1 => SPANS.iter().for_each(Span::purge),
                _ => {}
            }
            check(&SPANS, &blocks);
        }
        blocks.clear();
        assert_eq!(touched_after_purge(&SPANS), 0);
    }
}

#[test]
fn threads_free_each_others_blocks_beside_purges_and_evacuations() {
    static SPANS: Spans = Spans::new();
    let shared: Vec<Mutex<Option<Filled>>> = (0..2_000).map(|_| Mutex::default()).collect();
    let work = |seed| {
        let (mut random, cursor, mut _evacuation) = (Random::seeded(seed), Cursor::new(), None);
        for step in 0..40_000 {
            let new = Filled::random(&SPANS, &cursor, 13, &mut random);
            *shared[random.below(2_000) as usize].lock().expect("no thread panics") = Some(new);
            if step % 1_000 == 0 {
                _evacuation = (step % 8_000 == 0).then(|| Evacuation::of(&SPANS));
                SPANS.iter().for_each(Span::purge);
            }
        }
    };
    std::thread::scope(|scope| (0..4).for_each(|seed| _ = scope.spawn(move || work(seed))));
    let blocks: Vec<Filled> = shared.into_iter().filter_map(|it| it.into_inner().ok()?).collect();
    check(&SPANS, &blocks);
    drop(blocks);
    assert_eq!(touched_after_purge(&SPANS), 0);
}

#[test]
fn holes_are_filled_by_other_sizes_and_threads_and_compaction_removes_the_rest() {
    static SPANS: Spans = Spans::new();
    let (first, second, mut random) = (Cursor::new(), Cursor::new(), Random::seeded(1));
    let mut blocks: Vec<_> = (0..20_000).map(|nth| Filled::new(&SPANS, &first, 1_499, nth as u8)).collect();
    let full = touched_after_purge(&SPANS);
    assert!(full < 30_100_000, "{full}");
    blocks.retain(|it| it.byte % 32 == 0);
    blocks.extend((0..4_000).map(|_| Filled::new(&SPANS, &second, 6_000, 1)));
    assert!(Usage::of(&SPANS).touched_bytes <= full);
    blocks.retain(|_| random.below(2) == 0);
    assert!((0..20).any(|_| compact(&SPANS, &first, &mut blocks) == 0), "it comes to an end");
    let live: u64 = blocks.iter().map(|it| it.len as u64).sum();
    assert!(touched_after_purge(&SPANS) < live + live / 12);
    check(&SPANS, &blocks);
}

#[test]
fn a_block_that_stays_keeps_its_span_usable() {
    static SPANS: Spans = Spans::new();
    let cursor = Cursor::new();
    let [hole, kept] = [100_000, 10].map(|len| Filled::new(&SPANS, &cursor, len, 1));
    drop(hole);
    assert_eq!(compact(&SPANS, &cursor, &mut []), 0);
    assert!(std::ptr::eq(Filled::new(&SPANS, &Cursor::new(), 100_000, 2).span(), kept.span()));
}

#[test]
fn two_threads_do_not_keep_allocating_in_one_span() {
    static SPANS: Spans = Spans::new();
    let cursors = [const { Cursor::new() }; 2];
    drop(Filled::new(&SPANS, &cursors[0], 100, 1));
    let blocks = [1, 0, 1, 0].map(|nth| Filled::new(&SPANS, &cursors[nth], 100, 1));
    assert!(std::ptr::eq(blocks[0].span(), blocks[1].span()), "the second thread took the offer");
    assert!(!std::ptr::eq(blocks[2].span(), blocks[3].span()));
}

#[test]
fn addresses_lead_to_their_spans_in_every_region() {
    static SPANS: Spans = Spans::new();
    let cursors = [const { Cursor::new() }; 130];
    let blocks: Vec<_> = cursors.iter().map(|cursor| Filled::new(&SPANS, cursor, 1, 1)).collect();
    assert_eq!(SPANS.iter().count(), 130, "threads do not share a span to begin with");
    for (block, span) in blocks.iter().zip(SPANS.iter()) {
        assert!(SPANS.around(block.block.addr().get()).is_some_and(|found| std::ptr::eq(found, span)));
    }
    assert!(SPANS.around(blocks.as_ptr().addr()).is_none());
    check(&SPANS, &blocks);
}

#[test]
fn a_buffer_is_a_vector_on_both_sides_of_the_longest_block() {
    let lens = [0, 1, 5_000, LEN_MAX, LEN_MAX + 1, 2 * LEN_MAX];
    for (from, to) in lens.into_iter().flat_map(|from| lens.map(|to| (from, to))) {
        assert!(*Buffer::zeroed(from) == vec![0; from]);
        let (mut buffer, mut model, kept) = (Buffer::of(&vec![7; from]), vec![0; to], from.min(to / 3));
        buffer.truncate(kept);
        buffer.set_capacity(to);
        buffer.write_at(to / 2, &vec![9; to - to / 2]);
        model[..kept].fill(7);
        model[to / 2..].fill(9);
        let copy = buffer.clone();
        assert!(*buffer == model && *copy == model && copy.capacity() == to);
    }
}

#[test]
fn elements_are_aligned_moved_and_dropped_once() {
    let counted = Rc::new(());
    for len in [0, 1, 7, 8, 127, 128, 70_000] {
        let mut array = Box::new(Array::new(len));
        array.fill(Some(Rc::clone(&counted)));
        array.relocate();
        rebox(&mut array);
        assert!(array.as_ptr().addr().is_multiple_of(if len < 128 { 8 } else { 64 }));
        assert_eq!((array.iter().flatten().count(), Rc::strong_count(&counted)), (len, len + 1));
    }
    assert_eq!(Rc::strong_count(&counted), 1);
}

/// Frees places of four adjacent blocks of 100 bytes, with these sizes.
fn free_in_turn(frees: &[(u32, u32)]) {
    let mut memory = vec![0u64; 50];
    // SAFETY: the vector is as long as the limit. A wrong `free` panics before it writes.
    unsafe {
        let mut blocks = blocks::Blocks::new(NonNull::from(&mut memory[..]).cast());
        assert_eq!([(); 4].map(|()| blocks.allocate(100, 400)), [0, 100, 200, 300].map(Some));
        frees.iter().for_each(|&(at, size)| blocks.free(at, size));
    }
}

#[test]
fn a_second_free_or_a_wrong_size_panics() {
    free_in_turn(&[(0, 100), (100, 100), (300, 100), (200, 100)]);
    for wrong in [
        &[(100, 100), (100, 100)][..],
        &[(0, 100), (100, 100), (100, 100)],
        &[(300, 100), (300, 100)],
        &[(100, 99)],
        &[(100, 102)],
        &[(300, 189)],
    ] {
        assert!(std::panic::catch_unwind(|| free_in_turn(wrong)).is_err(), "{wrong:?}");
    }
}
