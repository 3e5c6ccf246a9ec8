//! RDB files: whatever follows the header is read to an end or an error, and values that are passed over whole are what they were.
#![no_main]

use libfuzzer_sys::fuzz_target;
use rdb::{RdbReader, Record, payload_of, rdb_value};

fuzz_target!(|body: &[u8]| {
    // Without a checksum, so that damage behind the first record is found as well.
    let file = [b"REDIS0004", body].concat();
    let mut reader =
        if body.len() % 2 == 0 { RdbReader::new(&file[..]) } else { RdbReader::of_backup(&file[..]) };
    while let Ok(record) = reader.next_record() {
        match record {
            Record::Key { code, value, .. } => {
                let (head, tail) = payload_of(code, value);
                assert_eq!(rdb_value(&[&head, value, &tail].concat()), Some((code, value)));
            }
            Record::Part(part) => drop(part.command()),
            Record::Unreadable { .. } | Record::Field(..) | Record::Library(_) => {}
            Record::End => break,
        }
    }
    assert!(reader.offset() <= file.len() as u64);
});
