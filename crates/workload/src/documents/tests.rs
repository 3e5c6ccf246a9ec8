//! The checker of documents, on replies that are written by hand.

use super::*;
use crate::operation::handmade::reply;

const WRITTEN: (Step, &str) = (Step::Write(0), ":4");
const SEARCH: Step = Step::Search { shelf: 0, kind: Kind::Hash, form: Form::ByTag };

fn anomaly(is_evicted: bool, steps: &[(Step, &str)]) -> Option<Anomaly> {
    let mut documents = Documents::new(0, DocumentOptions { bytes_max: 10, ..DocumentOptions::default() });
    documents.begin_writes(0, Mono(0));
    documents.note_eviction(if is_evicted { b"doc:0" } else { b"doc:1" });
    (1..).zip(steps).find_map(|(at, (step, text))| {
        Some(documents.check_reply(*step, &reply(text), Mono(at), Mono(at)).err()?.anomaly)
    })
}

#[test]
fn only_its_own_eviction_excuses_a_missing_document() {
    for missed in [(Step::Read(0), "nil"), (SEARCH, "[:0]")] {
        assert_eq!(anomaly(false, &[WRITTEN, missed]), Some(Anomaly::LostDocument));
        assert_eq!(anomaly(true, &[WRITTEN, missed]), None);
        assert_eq!(anomaly(false, &[(Step::Write(0), "-INDOUBT"), missed]), None);
    }
}

#[test]
fn what_was_refused_or_seen_gone_is_not_found() {
    let found = (SEARCH, "[:1 doc:0]");
    assert_eq!(anomaly(true, &[WRITTEN, found]), None);
    assert_eq!(anomaly(true, &[WRITTEN, (Step::Read(0), "nil"), found]), Some(Anomaly::RevivedDocument));
    assert_eq!(anomaly(false, &[(Step::Write(0), "-OOM"), found]), Some(Anomaly::RevivedDocument));
}

#[test]
fn wrong_content_and_wrong_rows_are_reported() {
    let in_form = |form| Step::Search { shelf: 0, kind: Kind::Hash, form };
    for wrong in [
        (Step::Read(0), "other"),
        (SEARCH, "[:2 doc:0 doc:0]"),
        (SEARCH, "[:2 doc:0 doc:1]"),
        (in_form(Form::ByWord("total")), "[:1 doc:0]"),
        (in_form(Form::ByNumber), "[:2 doc:0 doc:3]"),
    ] {
        assert_eq!(anomaly(false, &[WRITTEN, wrong]), Some(Anomaly::UnexpectedReply));
    }
}
