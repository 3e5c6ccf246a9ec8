//! JSON text and CBOR: what is accepted is a valid packed value, whose text gives the same value again.
#![no_main]

use libfuzzer_sys::fuzz_target;
use rdb::parse_cbor;
use store::json::Json;
use store::json::text::{compact, parse};

fuzz_target!(|input: &[u8]| {
    for packed in [parse(input).ok(), parse_cbor(input).ok()].into_iter().flatten() {
        let text = compact(Json::checked(&packed).expect("a valid value")).expect("a short text");
        assert_eq!(parse(&text), Ok(packed));
    }
});
