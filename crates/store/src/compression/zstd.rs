//! The calls into zstd.
//!
//! `unsafe`: the crate's safe interface neither puts a dictionary into memory that we count, nor sets the size
//! of its tables, nor trains with fixed parameters. Those halve its memory, and train ten times as fast.
#![allow(unsafe_code)]

use ::zstd::zstd_safe::get_error_name;
use ::zstd::zstd_safe::zstd_sys as sys;
use std::ptr::{self, NonNull};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use sys::ZSTD_cParameter as Parameter;

/// Frames have no magic number, size or dictionary id: the record has what is needed.
const MAGICLESS: i32 = sys::ZSTD_format_e::ZSTD_f_zstd1_magicless as i32;
const COMPRESSION_FORMAT: Parameter = Parameter::ZSTD_c_experimentalParam2;
const DECOMPRESSION_FORMAT: sys::ZSTD_dParameter = sys::ZSTD_dParameter::ZSTD_d_experimentalParam1;
const LEVEL_WITHOUT_DICTIONARY: i32 = 1;

const TRAINING: sys::ZDICT_fastCover_params_t = sys::ZDICT_fastCover_params_t {
    k: 1_000,
    d: 8,
    f: 17,
    steps: 0,
    nbThreads: 0,
    splitPoint: 1.0,
    accel: 1,
    shrinkDict: 0,
    shrinkDictMaxRegression: 0,
    zParams: sys::ZDICT_params_t { compressionLevel: 3, notificationLevel: 0, dictID: 0 },
};

thread_local! {
    static CONTEXTS: Contexts = Contexts::new();
}

/// The dictionaries of a node that have not been freed.
#[derive(Debug, Default)]
pub(super) struct DictionaryTotals {
    pub(super) len: AtomicU64,
    pub(super) bytes: AtomicU64,
}

/// A dictionary, prepared for both directions.
pub(crate) struct Dictionary {
    for_compression: *const sys::ZSTD_CDict,
    for_decompression: *const sys::ZSTD_DDict,
    /// Both lie in these, and refer to the content.
    workspaces: [Vec<u64>; 2],
    content: Vec<u8>,
    totals: Arc<DictionaryTotals>,
}

// SAFETY: it owns what the pointers lead to, and zstd only reads a prepared dictionary.
unsafe impl Send for Dictionary {}
// SAFETY: likewise.
unsafe impl Sync for Dictionary {}

impl Dictionary {
    /// Trains on values that lie one after another, with these lengths. `None` if they are too few or too short.
    pub(super) fn train(
        values: &[u8],
        lens: &[usize],
        bytes_max: usize,
        totals: &Arc<DictionaryTotals>,
    ) -> Option<Dictionary> {
        assert_eq!(lens.iter().sum::<usize>(), values.len());
        let count = u32::try_from(lens.len()).ok()?;
        let mut content = vec![0u8; bytes_max];
        // SAFETY: the buffers are as long as it is told.
        let len = unsafe {
            sys::ZDICT_trainFromBuffer_fastCover(
                content.as_mut_ptr().cast(),
                bytes_max,
                values.as_ptr().cast(),
                lens.as_ptr(),
                count,
                TRAINING,
            )
        };
        content.truncate(checked(len).ok()?);
        content.shrink_to_fit();
        Dictionary::prepare(content, totals)
    }

    fn prepare(content: Vec<u8>, totals: &Arc<DictionaryTotals>) -> Option<Dictionary> {
        const BY_REFERENCE: sys::ZSTD_dictLoadMethod_e = sys::ZSTD_dictLoadMethod_e::ZSTD_dlm_byRef;
        const TRAINED: sys::ZSTD_dictContentType_e = sys::ZSTD_dictContentType_e::ZSTD_dct_fullDict;
        let (start, len) = (content.as_ptr().cast(), content.len());
        // Level 3, with tables that are each as large as the content.
        let table_log = (len / size_of::<u32>()).next_power_of_two().ilog2().max(10);
        let parameters = sys::ZSTD_compressionParameters {
            windowLog: 18,
            chainLog: table_log,
            hashLog: table_log,
            searchLog: 1,
            minMatch: 5,
            targetLength: 0,
            strategy: sys::ZSTD_strategy::ZSTD_dfast,
        };

        // SAFETY: they only compute.
        let sizes = unsafe {
            [
                sys::ZSTD_estimateCDictSize_advanced(len, parameters, BY_REFERENCE),
                sys::ZSTD_estimateDDictSize(len, BY_REFERENCE),
            ]
        };
        let mut workspaces = sizes.map(|bytes| vec![0u64; bytes.div_ceil(size_of::<u64>())]);
        let [first, second] = workspaces.each_mut().map(|workspace| workspace.as_mut_ptr().cast());
        // SAFETY: the workspaces are aligned and that long. They and the content stay where they are.
        let (for_compression, for_decompression) = unsafe {
            (
                sys::ZSTD_initStaticCDict(first, sizes[0], start, len, BY_REFERENCE, TRAINED, parameters),
                sys::ZSTD_initStaticDDict(second, sizes[1], start, len, BY_REFERENCE, TRAINED),
            )
        };

        let dictionary = Dictionary {
            for_compression,
            for_decompression,
            workspaces,
            content,
            totals: Arc::clone(totals),
        };
        totals.len.fetch_add(1, Relaxed);
        totals.bytes.fetch_add(dictionary.memory_bytes(), Relaxed);
        (!for_compression.is_null() && !for_decompression.is_null()).then_some(dictionary)
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        (self.content.len() + self.workspaces.iter().map(|it| size_of_val(&**it)).sum::<usize>()) as u64
    }
}

impl Drop for Dictionary {
    fn drop(&mut self) {
        self.totals.len.fetch_sub(1, Relaxed);
        self.totals.bytes.fetch_sub(self.memory_bytes(), Relaxed);
    }
}

/// Each is equal only to itself.
impl PartialEq for Dictionary {
    fn eq(&self, other: &Dictionary) -> bool {
        ptr::eq(self, other)
    }
}

/// Without the content, which is users' data.
impl std::fmt::Debug for Dictionary {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "Dictionary({} bytes)", self.content.len())
    }
}

/// The working memory of one thread: less than half a megabyte.
struct Contexts {
    compression: NonNull<sys::ZSTD_CCtx>,
    decompression: NonNull<sys::ZSTD_DCtx>,
}

impl Contexts {
    fn new() -> Contexts {
        // SAFETY: the contexts are new, and not null.
        unsafe {
            let compression = NonNull::new(sys::ZSTD_createCCtx()).expect("out of memory");
            let decompression = NonNull::new(sys::ZSTD_createDCtx()).expect("out of memory");
            for (parameter, value) in [
                (COMPRESSION_FORMAT, MAGICLESS),
                (Parameter::ZSTD_c_contentSizeFlag, 0),
                (Parameter::ZSTD_c_dictIDFlag, 0),
                (Parameter::ZSTD_c_compressionLevel, LEVEL_WITHOUT_DICTIONARY),
            ] {
                checked(sys::ZSTD_CCtx_setParameter(compression.as_ptr(), parameter, value))
                    .expect("a valid parameter");
            }
            checked(sys::ZSTD_DCtx_setParameter(decompression.as_ptr(), DECOMPRESSION_FORMAT, MAGICLESS))
                .expect("a valid parameter");
            Contexts { compression, decompression }
        }
    }
}

impl Drop for Contexts {
    fn drop(&mut self) {
        // SAFETY: `new` has made them.
        unsafe {
            sys::ZSTD_freeCCtx(self.compression.as_ptr());
            sys::ZSTD_freeDCtx(self.decompression.as_ptr());
        }
    }
}

/// Appends the compressed form of `plain`.
pub(super) fn compress(plain: &[u8], dictionary: Option<&Dictionary>, out: &mut Vec<u8>) {
    out.reserve(::zstd::zstd_safe::compress_bound(plain.len()));
    let dictionary = dictionary.map_or(ptr::null(), |it| it.for_compression);
    // SAFETY: the context is this thread's, and forgets the dictionary of the last call before it reads any.
    // zstd writes within the spare capacity, and says how much.
    CONTEXTS.with(|contexts| unsafe {
        let (context, spare) = (contexts.compression.as_ptr(), out.spare_capacity_mut());
        checked(sys::ZSTD_CCtx_refCDict(context, dictionary)).expect("no frame is open");
        let len = sys::ZSTD_compress2(
            context,
            spare.as_mut_ptr().cast(),
            spare.len(),
            plain.as_ptr().cast(),
            plain.len(),
        );
        out.set_len(out.len() + checked(len).expect("there is room for the worst case"));
    });
}

/// The `len` bytes that [`compress`] was given.
pub(super) fn decompress(compressed: &[u8], len: usize, dictionary: Option<&Dictionary>) -> Vec<u8> {
    /// zstd copies in wide steps only while they cannot pass the end of the buffer.
    const SLACK_BYTES: usize = 64;
    let mut plain = Vec::<u8>::with_capacity(len + SLACK_BYTES);
    let dictionary = dictionary.map_or(ptr::null(), |it| it.for_decompression);
    // SAFETY: the context is this thread's. zstd writes within the capacity, and says how much.
    CONTEXTS.with(|contexts| unsafe {
        let context = contexts.decompression.as_ptr();
        let written = sys::ZSTD_decompress_usingDDict(
            context,
            plain.as_mut_ptr().cast(),
            plain.capacity(),
            compressed.as_ptr().cast(),
            compressed.len(),
            dictionary,
        );
        assert_eq!(checked(written), Ok(len), "a value keeps its dictionary");
        plain.set_len(len);
    });
    plain
}

fn checked(result: usize) -> Result<usize, &'static str> {
    // SAFETY: it only compares the number.
    if unsafe { sys::ZSTD_isError(result) } == 0 { Ok(result) } else { Err(get_error_name(result)) }
}
