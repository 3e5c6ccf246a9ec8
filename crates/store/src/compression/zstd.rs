//! The calls into zstd.
//!
//! `unsafe`: the crate's safe interface neither puts a dictionary into memory that we count, nor sets the size
//! of its tables, nor trains with fixed parameters. Those halve its memory, and train ten times as fast.
#![allow(unsafe_code)]

use ::zstd::zstd_safe::get_error_name;
use ::zstd::zstd_safe::zstd_sys as sys;
use std::ptr::{self, NonNull};
use std::sync::Arc;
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

/// The content of a dictionary for values that lie one after another, with these lengths. `None` if they are too few
/// or too short.
pub(super) fn train(values: &[u8], lens: &[usize], bytes_max: usize) -> Option<Vec<u8>> {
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
    Some(content)
}

/// A dictionary, prepared for both directions.
pub(super) struct Prepared {
    for_compression: *const sys::ZSTD_CDict,
    for_decompression: *const sys::ZSTD_DDict,
    /// Both lie in these, and refer to the content.
    workspaces: [Vec<u64>; 2],
    content: Arc<[u8]>,
}

// SAFETY: it owns what the pointers lead to, and zstd only reads a prepared dictionary.
unsafe impl Send for Prepared {}
// SAFETY: likewise.
unsafe impl Sync for Prepared {}

impl Prepared {
    pub(super) fn new(content: Arc<[u8]>) -> Option<Prepared> {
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

        let is_prepared = !for_compression.is_null() && !for_decompression.is_null();
        is_prepared.then_some(Prepared { for_compression, for_decompression, workspaces, content })
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.content.len() + self.workspaces.iter().map(|it| size_of_val(&**it)).sum::<usize>()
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
pub(super) fn compress(plain: &[u8], dictionary: Option<&Prepared>, out: &mut Vec<u8>) {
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

/// Appends what [`compress`] was given. `out` must have room for it.
pub(super) fn decompress(compressed: &[u8], dictionary: Option<&Prepared>, out: &mut Vec<u8>) {
    let dictionary = dictionary.map_or(ptr::null(), |it| it.for_decompression);
    // SAFETY: the context is this thread's. zstd writes within the spare capacity, and says how much.
    CONTEXTS.with(|contexts| unsafe {
        let (context, spare) = (contexts.decompression.as_ptr(), out.spare_capacity_mut());
        // zstd takes a dictionary other than its last for cold. It would prefetch all of it, and use a slower decoder.
        checked(sys::ZSTD_decompressBegin_usingDDict(context, dictionary)).expect("it is prepared");
        let len = sys::ZSTD_decompress_usingDDict(
            context,
            spare.as_mut_ptr().cast(),
            spare.len(),
            compressed.as_ptr().cast(),
            compressed.len(),
            dictionary,
        );
        out.set_len(out.len() + checked(len).expect("a value keeps its dictionary"));
    });
}

fn checked(result: usize) -> Result<usize, &'static str> {
    // SAFETY: it only compares the number.
    if unsafe { sys::ZSTD_isError(result) } == 0 { Ok(result) } else { Err(get_error_name(result)) }
}
