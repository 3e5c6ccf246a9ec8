//! JSON paths: any input is refused or evaluated within its budget, and what it matches is in the document.
#![no_main]

use commands::json::path::{Path, Work};
use libfuzzer_sys::fuzz_target;
use store::json::Json;
use store::json::text::parse;

const DOCUMENT: &str = r#"{"a":[1,-2.5,"é",null,[true,[]],{"a":"^a"}],"b":{"a":9223372036854775807,"":{}}}"#;

fuzz_target!(|input: &[u8]| {
    let Ok(path) = Path::parse(input) else { return };
    let document = parse(DOCUMENT.as_bytes()).expect("it is JSON");
    for value in path.select(Json::of(&document), &mut Work::of(100_000)).unwrap_or_default() {
        let packed = value.to_packed();
        assert!(document.windows(packed.len()).any(|part| part == packed));
    }
});
