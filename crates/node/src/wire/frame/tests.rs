//! Frames survive encoding and decoding, and malformed bytes are refused.

use super::*;
use crate::wire::{Envelope, Message};

const REQUEST_ID: Option<RequestId> = Some(RequestId { sender: 7, sequence: 9 });

#[test]
fn request_survives_the_wire_and_truncation_is_incomplete_or_malformed() {
    let request = Request {
        scope: Scope::Keys,
        db: 3,
        version: Version::Resp3,
        touch: true,
        partitions: Vec::new(),
        caller: None,
        scripts: Box::default(),
        argv: Argv::copy_of(&[b"SET", b"", b"\0\r\n"]),
    };
    let routes = [Route { partition: PartitionId(7), primary_epoch: Epoch(9) }];
    let mut bytes = Vec::new();
    Message::from(request)
        .encode(&Envelope { id: 42, era: 5, request_id: REQUEST_ID, routes: &routes }, &mut bytes);
    let Ok(Some((
        Frame::Request {
            id,
            era: 5,
            request_id: REQUEST_ID,
            routes: decoded,
            message: Received::Command(got),
        },
        len,
    ))) = decode(&bytes)
    else {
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
fn single_key_codec_agrees_with_the_general_one() {
    let argv: [&[u8]; 3] = [b"SET", b"key", b"\0\r\n"];
    let options = ClientOptions { db: 3, version: Version::Resp3, touch: true, is_nearby: false };
    let route = Route { partition: PartitionId(7), primary_epoch: Epoch(9) };
    let mut bytes = Vec::new();
    let request = encode_single_key(&mut bytes, 42, 5, REQUEST_ID, route, options, &argv);
    let mut same = Vec::new();
    Message::from(request)
        .encode(&Envelope { id: 42, era: 5, request_id: REQUEST_ID, routes: &[route] }, &mut same);
    assert_eq!(bytes, same, "one format");
    let check = crate::wire::check::check_frame_decoders;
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
    let mut name_only = Vec::new();
    encode_single_key(&mut name_only, 42, 5, REQUEST_ID, route, options, &argv[..1]);
    assert!(!check(&name_only) && matches!(decode(&name_only), Ok(Some(_))));
}
