//! Software prefetching.
//!
//! A look-up takes two cache misses in a row: slot and key record. For a batch of commands all the misses can
//! overlap if they are prefetched first. `unsafe`, because the instruction takes a pointer.
#![allow(unsafe_code)]

/// Prefetches the cache line of `target`. Affects only the time of a later access.
#[inline(always)]
pub fn prefetch<T: ?Sized>(target: &T) {
    prefetch_address(std::ptr::from_ref(target).cast());
}

/// Prefetches the cache line of an address, which need not be valid.
#[cfg(all(target_arch = "x86_64", not(miri)))]
#[inline(always)]
#[allow(clippy::not_unsafe_ptr_arg_deref, reason = "nothing is read through it")]
pub fn prefetch_address(address: *const u8) {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
    // SAFETY: PREFETCHT0 neither faults nor reads: an address is a hint (Intel SDM, volume 2, PREFETCHh). SSE
    // is part of every x86-64.
    unsafe { _mm_prefetch::<_MM_HINT_T0>(address.cast()) };
}

/// Prefetches the cache line of an address, which need not be valid.
#[cfg(all(target_arch = "aarch64", not(miri)))]
#[inline(always)]
pub fn prefetch_address(address: *const u8) {
    // SAFETY: PRFM is a hint of the base instruction set: it neither faults nor changes any state.
    unsafe {
        std::arch::asm!("prfm pldl1keep, [{}]", in(reg) address.addr(), options(nostack, readonly, preserves_flags));
    }
}

/// Prefetches the cache line of an address, which need not be valid.
#[cfg(any(not(any(target_arch = "x86_64", target_arch = "aarch64")), miri))]
#[inline(always)]
pub fn prefetch_address(_address: *const u8) {}
