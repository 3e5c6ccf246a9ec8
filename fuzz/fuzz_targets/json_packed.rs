//! Packed JSON in effects: a valid document stays one under any splices, and can be written as JSON text.
//!
//! The first byte is the length of the document, and the effects follow it. Each is applied often enough to
//! make the document large.
#![no_main]

use effect::{Effect, JsonSplice};
use libfuzzer_sys::fuzz_target;
use store::json::text::{compact, parse};
use store::json::{Document, Json};

const REPEATS: usize = 16;

fuzz_target!(|input: &[u8]| {
    let Some((length, rest)) = input.split_first() else { return };
    let (packed, effects) = rest.split_at(usize::from(*length).min(rest.len()));
    if Json::checked(packed).is_none() {
        return;
    }
    let mut document = Document::new(packed, 1);
    for effect in effect::decode(effects).flatten() {
        let Effect::SpliceJson { splice, .. } = effect else { continue };
        for _ in 0..REPEATS {
            document.splice(JsonSplice { revision: document.view().revision(), ..splice });
        }
    }
    let root = document.view().root();
    let text = compact(root).expect("a short text");
    assert!(parse(&text).is_ok());
    assert_eq!(compact(Json::checked(&root.to_packed()).expect("a valid value")), Ok(text));
});
