//! The cache-aside checker on handmade replies.

use super::*;
use crate::operation::handmade::reply;

fn answer(cache: &mut CacheAside, intent: Intent, text: &str) -> Option<Anomaly> {
    cache.pending.insert(0, (intent, Operation::new(Form::Plain, vec![line("GET key")])));
    let checked = cache.receive(0, Mono(0), &["OK", text, "OK"].map(reply), &mut CacheFigures::default());
    checked.err().map(|violation| violation.anomaly)
}

/// The verdict on a read that is sent after the invalidation for version 1 got this reply.
fn read_after(leaves_stale: bool, invalidated: &str, read: &str) -> Option<Anomaly> {
    let mut cache = CacheAside::new(1);
    let invalidation = cache.change(0..1, true, leaves_stale);
    assert_eq!(answer(&mut cache, invalidation, invalidated), None);
    let (intent, _) = cache.read(0);
    answer(&mut cache, intent, read)
}

#[test]
fn an_old_version_after_an_answered_invalidation_is_a_violation() {
    for old in ["0", "[hit 0 nil]", "[hit 0 token]", "[stale 0 nil]"] {
        assert_eq!(read_after(false, "OK", old), Some(Anomaly::InvalidatedRead), "{old}");
        assert_eq!(read_after(true, "OK", old).is_none(), old.contains("stale"), "{old}");
        assert_eq!(read_after(false, "-INDOUBT", old), None, "{old}");
    }
    for good in ["1", "nil", "[hit 1 nil]", "[miss nil token]", "[busy nil nil]", "-TRYAGAIN"] {
        assert_eq!(read_after(false, "OK", good), None, "{good}");
    }
}

#[test]
fn a_read_that_overlaps_the_invalidation_may_be_old() {
    let mut cache = CacheAside::new(1);
    let invalidation = cache.change(0..1, true, false);
    let (read, _) = cache.read(0);
    assert_eq!(answer(&mut cache, invalidation, "OK"), None);
    assert_eq!(answer(&mut cache, read, "[hit 0 nil]"), None);
}

#[test]
fn a_page_is_invalidated_by_the_tag_of_its_row_but_not_by_a_delete() {
    for hits_page in [false, true] {
        let mut cache = CacheAside::new(1);
        let invalidation = cache.change(0..1, hits_page, false);
        assert_eq!(answer(&mut cache, invalidation, "OK"), None);
        let (read, _) = cache.read(TABLE_ROWS - 1);
        assert_eq!(answer(&mut cache, read, "0"), hits_page.then_some(Anomaly::InvalidatedRead));
    }
}

#[test]
fn impossible_replies_are_violations() {
    for wrong in ["2", "[hit nil nil]", "[miss nil nil]", "[busy nil token]", "[hit 1]", "-ERR"] {
        assert_eq!(read_after(false, "OK", wrong), Some(Anomaly::UnexpectedReply), "{wrong}");
    }
}
