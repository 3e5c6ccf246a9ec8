//! JSON text and CBOR: what is accepted is a valid packed value, whose text gives the same value again.
#![no_main]

use commands::generic::payload::parse_cbor;
use commands::json::text::{compact, parse};
use libfuzzer_sys::fuzz_target;
use store::json::Json;

fuzz_target!(|input: &[u8]| {
    for packed in [parse(input), parse_cbor(input)].into_iter().flatten() {
        let text = compact(Json::checked(&packed).expect("a valid value")).expect("a short text");
        assert_eq!(parse(&text), Ok(packed));
    }
});
