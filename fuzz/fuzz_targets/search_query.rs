//! The arguments of `FT.CREATE`, `FT.SEARCH` and `FT.AGGREGATE`, one on each line, are parsed or refused in one line.
#![no_main]

use libfuzzer_sys::fuzz_target;
use search::{Request, Schema};

const SCHEMA: &str = "SCHEMA t TEXT g TAG n NUMERIC v VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2";
const DIALECT_2: [&[u8]; 6] = [b"DIALECT", b"2", b"PARAMS", b"2", b"v", b"1234"];

fuzz_target!(|data: &[u8]| {
    let schema =
        Schema::parse(&SCHEMA.split(' ').map(str::as_bytes).collect::<Vec<_>>()).expect("it is valid");
    let lines: Vec<&[u8]> = data.split(|byte| *byte == b'\n').collect();
    for arguments in [&lines, &[&lines[..], &DIALECT_2].concat()] {
        let errors = [
            Schema::parse(arguments).err(),
            Request::search(arguments, &schema).err(),
            Request::aggregate(arguments, &schema).err(),
        ];
        assert!(errors.iter().flatten().all(|error| !error.is_empty() && !error.contains(['\r', '\n'])));
    }
});
