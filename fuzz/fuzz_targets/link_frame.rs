//! What a node reads from a link is a frame or an error, and the decoders of frames agree.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|body: &[u8]| {
    node::check_frame_decoders(body);
    node::check_frame_decoders(&[&(body.len() as u32).to_le_bytes(), body].concat());
});
