//! Compiles mimalloc with size classes in steps of 8 bytes instead of 16, which `stdx::allocator` counts with.
//!
//! `libmimalloc-sys` has the sources but no feature for this, and `CFLAGS` in cargo's configuration reach
//! neither `cargo install` nor a program that embeds a node. Our archive is linked whole and ahead of that
//! crate's, so the linker takes nothing from the latter.

use std::env;
use std::error::Error;
use std::path::PathBuf;

fn main() -> Result<(), Box<dyn Error>> {
    let include = env::var_os("DEP_MIMALLOC_INCLUDE").ok_or("libmimalloc-sys does not name its sources")?;
    let include = PathBuf::from(include);
    cc::Build::new()
        .file("src/allocator.c")
        .include(include.with_file_name("src"))
        .include(&include)
        .define("MI_MAX_ALIGN_SIZE", "8")
        // `src/huge_pages.rs` decides where huge pages pay.
        .define("MI_NO_THP", "1")
        // Its default would purge only whole huge pages.
        .define("MI_DEFAULT_ALLOW_THP", "1")
        // Size classes up to `CLASSED_BYTES_MAX`.
        .define("MI_ENABLE_LARGE_PAGES", "1")
        // To spread blocks over cache sets, it would give up one in eight of 8 KB, which is the size of a list's chunks.
        .define("MI_PAGE_LARGE_CACHE_OFFSET", "0")
        // Batching the frees of other threads' blocks makes all workers write to the same cache lines: see `shared-lines`.
        .define("MI_FREE_BATCH", "0")
        // Sampling costs every slow allocation, and no directive turns it on.
        .define("MI_PROFILE", "0")
        .define("MI_NO_CXX_NEW_HANDLER", "1")
        .define("MI_DEBUG", "0")
        .define("MI_BUILD_RELEASE", None)
        .define("NDEBUG", None)
        .flag("-ftls-model=initial-exec")
        .flag("-Wno-date-time")
        .warnings(false)
        .link_lib_modifier("+whole-archive")
        .try_compile("hypercache_mimalloc")?;
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=src/allocator.c");
    Ok(())
}
