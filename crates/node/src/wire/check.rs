//! What must hold for any bytes on a link. Tests and the fuzz target `link_frame` call it.

use super::frame::{decode, decode_single_key};
use super::{Frame, Received, Scope};
use crate::cuts;

/// Decodes a frame, and returns whether the shortcut for single keys takes it. Panics if that disagrees with the
/// general decoder.
pub fn check_frame_decoders(bytes: &[u8]) -> bool {
    let decoded = decode(bytes);
    if let Ok(Some((Frame::Cuts(kind, body), _))) = decoded {
        // Both results are answers; only a panic is a fault.
        let _ = cuts::wire::Message::decode(kind, body);
    }
    let Some((single, len)) = decode_single_key(bytes) else { return false };
    let Ok(Some((Frame::Request { id, era, routes, message: Received::Command(request), .. }, whole))) =
        decoded
    else {
        panic!("a single-key request is a request")
    };
    assert_eq!((single.id, single.era, &[single.route][..], len), (id, era, &routes[..], whole));
    assert_eq!((single.db, single.version, single.touch), (request.db, request.version, request.touch));
    assert_eq!((request.scope, single.count), (Scope::Keys, request.count));
    let argv: Vec<&[u8]> = request.argv().collect();
    assert_eq!((single.name, single.key, single.third()), (argv[0], argv[1], argv.get(2).copied()));
    true
}
