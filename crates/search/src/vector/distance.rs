//! Sums over two vectors of one length. The compiler vectorises the loops, on x86-64 also for AVX2.
//!
//! Every processor adds in the same order, so all nodes compute the same distance.
//!
//! `unsafe`: the calls of the versions for AVX2, once the processor is known to have it.
#![allow(unsafe_code)]

/// Independent sums: four registers of AVX2.
const LANES: usize = 32;

pub(super) fn dot(a: &[f32], b: &[f32]) -> f32 {
    widest(
        #[inline(always)]
        || sum(a, b, |a, b| a * b),
    )
}

pub(super) fn squared_distance(a: &[f32], b: &[f32]) -> f32 {
    widest(
        #[inline(always)]
        || sum(a, b, |a, b| (a - b) * (a - b)),
    )
}

pub(super) fn dot_of_mixed(a: &[i8], b: &[f32]) -> f32 {
    widest(
        #[inline(always)]
        || sum(a, b, |a, b| f32::from(a) * b),
    )
}

/// The bytes are multiplied by the scale.
pub(super) fn squared_distance_of_mixed(a: &[i8], scale: f32, b: &[f32]) -> f32 {
    widest(
        #[inline(always)]
        || sum(a, b, |a, b| (f32::from(a) * scale - b) * (f32::from(a) * scale - b)),
    )
}

/// No component is -128.
#[inline]
pub(super) fn dot_of_bytes(a: &[i8], b: &[i8]) -> i32 {
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx2") {
        // SAFETY: the processor has it.
        return unsafe { dot_of_bytes_with_avx2(a, b) };
    }
    portable_dot_of_bytes(a, b)
}

#[inline(always)]
fn portable_dot_of_bytes(a: &[i8], b: &[i8]) -> i32 {
    a.iter().zip(b).map(|(a, b)| i32::from(*a) * i32::from(*b)).sum()
}

/// The compiler does not find the instruction that multiplies 32 bytes, one side of which is unsigned.
#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn dot_of_bytes_with_avx2(a: &[i8], b: &[i8]) -> i32 {
    use std::arch::x86_64::*;
    let ((a, a_rest), (b, b_rest)) = (a.as_chunks::<32>(), b.as_chunks::<32>());
    let mut sums = _mm256_setzero_si256();
    for (a, b) in a.iter().zip(b) {
        // SAFETY: any 32 bytes are a register.
        let [a, b] = unsafe { std::mem::transmute::<[[i8; 32]; 2], [__m256i; 2]>([*a, *b]) };
        let pairs = _mm256_maddubs_epi16(_mm256_abs_epi8(a), _mm256_sign_epi8(b, a));
        sums = _mm256_add_epi32(sums, _mm256_madd_epi16(pairs, _mm256_set1_epi16(1)));
    }
    // SAFETY: and any register is eight integers.
    unsafe { std::mem::transmute::<__m256i, [i32; 8]>(sums) }.iter().sum::<i32>()
        + portable_dot_of_bytes(a_rest, b_rest)
}

#[inline(always)]
fn sum<A: Copy>(a: &[A], b: &[f32], term: impl Fn(A, f32) -> f32) -> f32 {
    let ((a, a_rest), (b, b_rest)) = (a.as_chunks::<LANES>(), b.as_chunks::<LANES>());
    let mut sums = [0.0; LANES];
    for (a, b) in a.iter().zip(b) {
        for lane in 0..LANES {
            sums[lane] += term(a[lane], b[lane]);
        }
    }
    sums.iter().sum::<f32>() + a_rest.iter().zip(b_rest).map(|(a, b)| term(*a, *b)).sum::<f32>()
}

#[inline(always)]
fn widest(run: impl FnOnce() -> f32) -> f32 {
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx2") {
        #[target_feature(enable = "avx2")]
        fn with_avx2(run: impl FnOnce() -> f32) -> f32 {
            run()
        }
        // SAFETY: the processor has it.
        return unsafe { with_avx2(run) };
    }
    run()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_gives_the_plain_sum() {
        let mut random = stdx::Random::seeded(1);
        for len in 0..130 {
            let mut draw =
                || (0..len).map(|_| [-127, 127, -3, 0, 50][random.below(5) as usize]).collect::<Vec<i8>>();
            let (a, b) = (draw(), draw());
            let [x, y] = [&a, &b].map(|it| it.iter().copied().map(f32::from).collect::<Vec<_>>());
            let expected = portable_dot_of_bytes(&a, &b);
            assert_eq!((dot_of_bytes(&a, &b), dot(&x, &y)), (expected, expected as f32));
            assert_eq!(dot_of_mixed(&a, &y), expected as f32);
            assert_eq!(squared_distance_of_mixed(&a, 1.0, &y), squared_distance(&x, &y));
            assert_eq!(squared_distance(&x, &y), dot(&x, &x) + dot(&y, &y) - 2.0 * dot(&x, &y));
        }
    }
}
