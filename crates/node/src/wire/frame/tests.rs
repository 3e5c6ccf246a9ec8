//! Frames survive encoding and decoding, and malformed bytes are refused.

use super::*;

#[test]
fn request_survives_the_wire_and_truncation_is_incomplete_or_malformed() {
    let request = Request {
        scope: Scope::Keys,
        db: 3,
        version: Version::Resp3,
        touch: true,
        partitions: Vec::new(),
        argv: Argv::copy_of(&[b"SET", b"", b"\0\r\n"]),
    };
    let routes = [Route { partition: PartitionId(7), primary_epoch: Epoch(9) }];
    let mut bytes = Vec::new();
    encode_request(&mut bytes, 42, 5, &routes, &request);
    let Ok(Some((Frame::Request { id, era: 5, routes: decoded, request: got }, len))) = decode(&bytes) else {
        panic!("a whole frame decodes")
    };
    assert_eq!((id, len, &decoded[..]), (42, bytes.len(), &routes[..]));
    assert_eq!(got.argv().collect::<Vec<_>>(), [&b"SET"[..], b"", b"\0\r\n"]);
    assert_eq!((got.db, got.version, got.touch), (3, Version::Resp3, true));
    for cut in 0..bytes.len() {
        assert!(matches!(decode(&bytes[..cut]), Ok(None)), "cut at {cut}");
    }
    for flip in 4..bytes.len() {
        let mut bad = bytes.clone();
        bad[flip] ^= 0xff;
        // Never a panic; most flips are refused, some change only a number.
        drop(decode(&bad));
    }
    assert!(decode(&[0, 0, 0, 0, 0]).is_err());
    assert!(decode(&[255, 255, 255, 255, 1]).is_err());
}

#[test]
fn a_brief_request_is_what_decode_says_it_is() {
    let argv: [&[u8]; 3] = [b"SET", b"key", b"\0\r\n"];
    let route = Route { partition: PartitionId(7), primary_epoch: Epoch(9) };
    let mut bytes = Vec::new();
    let request = encode_single_key(&mut bytes, (42, 5), route, (3, Version::Resp3, true), &argv);
    let mut same = Vec::new();
    encode_request(&mut same, 42, 5, &[route], &request);
    assert_eq!(bytes, same, "one format");
    let check = |bytes: &[u8]| {
        let Some((is_single_key_fast, len)) = decode_single_key(bytes) else { return false };
        let Ok(Some((Frame::Request { id, era, routes, request }, whole))) = decode(bytes) else {
            panic!("a brief request is a request")
        };
        assert_eq!(
            (is_single_key_fast.id, is_single_key_fast.era, &[is_single_key_fast.route][..], len),
            (id, era, &routes[..], whole)
        );
        assert_eq!(
            (is_single_key_fast.db, is_single_key_fast.version, is_single_key_fast.touch),
            (request.db, request.version, request.touch)
        );
        assert_eq!((request.scope, is_single_key_fast.count), (Scope::Keys, request.count));
        let argv: Vec<&[u8]> = request.argv().collect();
        assert_eq!(
            (is_single_key_fast.name, is_single_key_fast.key, is_single_key_fast.third()),
            (argv[0], argv[1], argv.get(2).copied())
        );
        true
    };
    assert!(check(&bytes));
    for cut in 0..bytes.len() {
        assert!(!check(&bytes[..cut]), "cut at {cut}");
    }
    for flip in 0..bytes.len() {
        for bit in 0..8 {
            let mut bad = bytes.clone();
            bad[flip] ^= 1 << bit;
            check(&bad);
        }
    }
    let mut one_word = Vec::new();
    encode_single_key(&mut one_word, (42, 5), route, (3, Version::Resp3, true), &argv[..1]);
    assert!(!check(&one_word) && matches!(decode(&one_word), Ok(Some(_))));
}
