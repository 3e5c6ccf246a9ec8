//! Values of the type `ReJSON-RL` in payloads and RDB files, built here from the description of the format.

use super::{ask, run};
use crate::harness::{Cluster, json_text, render};
use protocol::Value;
use rdb::{RdbReader, Record, finish, parse_cbor};

/// What follows the type byte.
fn value(version: u64, content: &[u8], more: &[u8]) -> Vec<u8> {
    let characters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let name = "ReJSON-RL".chars().fold(0, |id, c| id << 6 | characters.find(c).unwrap() as u64);
    [&[0x81][..], &(name << 10 | version).to_be_bytes(), &[5, content.len() as u8], content, more, &[0]]
        .concat()
}

fn payload(value: &[u8]) -> Vec<u8> {
    finish([&[7], value].concat())
}

#[test]
fn versions_2_to_4_are_restored_and_3_is_dumped() {
    let text = r#"{"b":[1,-2.5],"a":null}"#;
    for encoded in [
        value(2, text.as_bytes(), b"\x02\x01\x05\x01k\x05\x01i"),
        value(3, text.as_bytes(), b""),
        value(4, b"\xa2\x61b\x82\x01\xf9\xc1\x00\x61a\xf6", b""),
    ] {
        let cluster = &mut Cluster::new(1);
        let mut restore = |value: &[u8]| {
            render(&cluster.run(&[b"RESTORE".to_vec(), b"k".to_vec(), b"0".to_vec(), payload(value)]).0)
        };
        for len in 0..encoded.len() {
            assert_eq!(restore(&encoded[..len]), "(error) ERR Bad data format");
        }
        assert_eq!(restore(&encoded), "OK");
        assert_eq!(ask(cluster, &["JSON.GET", "k"]), text);
        assert_eq!(run(cluster, &["DUMP", "k"]).0, Value::Bulk(payload(&value(3, text.as_bytes(), b""))));
    }
}

#[test]
fn a_file_goes_on_after_a_document_that_cannot_be_read() {
    let values = [value(9, b"1", b""), value(3, b"[1", b""), value(3, b"[1]", b"")];
    let keys = values.map(|value| [b"\x07\x01k", &value[..]].concat()).concat();
    let file = [b"REDIS0004", &keys[..], b"\xff"].concat();
    let mut reader = RdbReader::new(&file[..]);
    for cause in ["version 9", "EOF while parsing a list"] {
        assert!(matches!(reader.next_record(), Ok(Record::Unreadable { why, .. }) if why.contains(cause)));
    }
    assert!(matches!(reader.next_record(), Ok(Record::Key { code: 7, .. })));
}

#[test]
fn cbor_with_typed_arrays() {
    for (cbor, text) in [
        (&b"\x9f\xf4\xf5\x38\x63\xbf\x61a\x60\xff\xff"[..], r#"[false,true,-100,{"a":""}]"#),
        (b"\xd8\x40\x42\x01\xff", "[1,255]"),
        (b"\xd8\x45\x42\x01\xff", "[65281]"),
        (b"\xd8\x46\x44\0\0\0\x80", "[2147483648]"),
        (b"\xd8\x47\x48\xff\xff\xff\xff\xff\xff\xff\xff", "[18446744073709551615]"),
        (b"\xd8\x48\x42\x01\xff", "[1,-1]"),
        (b"\xd8\x4d\x42\x01\xff", "[-255]"),
        (b"\xd8\x4e\x44\0\0\0\x80", "[-2147483648]"),
        (b"\xd8\x4f\x48\xfe\xff\xff\xff\xff\xff\xff\xff", "[-2]"),
        (b"\xd8\x54\x44\0\x3e\0\x7c", "[1.5,null]"),
        (b"\xd8\x55\x44\0\0\xc0\x3f", "[1.5]"),
        (b"\xd8\x56\x48\0\0\0\0\0\0\xf8\x3f", "[1.5]"),
        (b"\xda\0\x01\0\0\x42\xc0\x3f", "[1.5]"),
    ] {
        assert_eq!(json_text(&parse_cbor(cbor).expect(text)), text);
        assert!((0..cbor.len()).all(|len| parse_cbor(&cbor[..len]).is_err()), "{text}");
    }
    for cbor in [&b"\xa1\x01\x01"[..], b"\x61\xff", b"\xd8\x45\x41\0", b"\xc1\0", b"\0\0", &[0x81; 100_000]] {
        assert!(parse_cbor(cbor).is_err());
    }
}
