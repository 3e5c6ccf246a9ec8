//! The calls into LZ4.
//!
//! `unsafe`: no safe wrapper attaches a prepared dictionary. Preparing one takes as long as compressing thirty values.
#![allow(unsafe_code)]

use lz4_sys::LZ4_compressBound;
use std::cell::RefCell;
use std::ffi::{c_char, c_int, c_void};
use std::sync::Arc;

// Part of the library that `lz4-sys` builds, but not of its declarations.
unsafe extern "C" {
    safe fn LZ4_sizeofState() -> c_int;
    fn LZ4_initStream(buffer: *mut c_void, size: usize) -> *mut c_void;
    fn LZ4_loadDictSlow(stream: *mut c_void, dictionary: *const c_char, size: c_int) -> c_int;
    fn LZ4_resetStream_fast(stream: *mut c_void);
    fn LZ4_attach_dictionary(stream: *mut c_void, dictionary: *const c_void);
    fn LZ4_compress_fast_continue(
        stream: *mut c_void,
        source: *const c_char,
        target: *mut c_char,
        source_size: c_int,
        target_capacity: c_int,
        acceleration: c_int,
    ) -> c_int;
    fn LZ4_decompress_safe_usingDict(
        source: *const c_char,
        target: *mut c_char,
        source_size: c_int,
        target_capacity: c_int,
        dictionary: *const c_char,
        dictionary_size: c_int,
    ) -> c_int;
}

thread_local! {
    static STREAM: RefCell<Stream> = RefCell::new(Stream::new());
}

/// An initialised `LZ4_stream_t`.
struct Stream(Vec<u64>);

impl Stream {
    fn new() -> Stream {
        let mut words = vec![0u64; (LZ4_sizeofState() as usize).div_ceil(size_of::<u64>())];
        // SAFETY: the buffer is aligned and that long.
        let stream = unsafe { LZ4_initStream(words.as_mut_ptr().cast(), size_of_val(&*words)) };
        assert!(!stream.is_null(), "the buffer suits a stream");
        Stream(words)
    }
}

/// A dictionary with its index.
pub(super) struct Prepared {
    /// It refers to the content.
    index: Stream,
    content: Arc<[u8]>,
}

impl Prepared {
    pub(super) fn new(content: Arc<[u8]>) -> Prepared {
        let mut index = Stream::new();
        // SAFETY: the content is that long, and stays where it is for as long as the index.
        unsafe { LZ4_loadDictSlow(index.0.as_mut_ptr().cast(), content.as_ptr().cast(), size(&content)) };
        Prepared { index, content }
    }

    pub(super) fn index_bytes(&self) -> usize {
        size_of_val(&*self.index.0)
    }
}

/// Appends the compressed form of `plain`.
pub(super) fn compress(plain: &[u8], dictionary: Option<&Prepared>, out: &mut Vec<u8>) {
    let dictionary = dictionary.map_or(std::ptr::null(), |it| it.index.0.as_ptr().cast());
    // SAFETY: after the reset, the stream refers to no earlier input or dictionary. LZ4 only reads the attached one,
    // writes within the spare capacity, and says how much.
    STREAM.with_borrow_mut(|stream| unsafe {
        let (stream, bound) = (stream.0.as_mut_ptr().cast(), LZ4_compressBound(size(plain)));
        out.reserve(bound as usize);
        LZ4_resetStream_fast(stream);
        LZ4_attach_dictionary(stream, dictionary);
        let spare = out.spare_capacity_mut().as_mut_ptr().cast();
        let len = LZ4_compress_fast_continue(stream, plain.as_ptr().cast(), spare, size(plain), bound, 1);
        assert!(len > 0, "there is room for the worst case");
        out.set_len(out.len() + len as usize);
    });
}

/// Appends what [`compress`] was given. `out` must have room for it.
pub(super) fn decompress(compressed: &[u8], dictionary: Option<&Prepared>, out: &mut Vec<u8>) {
    let content = dictionary.map_or(&[][..], |it| &it.content);
    let spare = out.spare_capacity_mut();
    // SAFETY: it reads within the two slices, writes within the spare capacity, and says how much.
    unsafe {
        let len = LZ4_decompress_safe_usingDict(
            compressed.as_ptr().cast(),
            spare.as_mut_ptr().cast(),
            size(compressed),
            size(spare),
            content.as_ptr().cast(),
            size(content),
        );
        out.set_len(out.len() + usize::try_from(len).expect("a value keeps its dictionary"));
    }
}

fn size<T>(bytes: &[T]) -> c_int {
    c_int::try_from(bytes.len()).expect("only short values are compressed")
}
