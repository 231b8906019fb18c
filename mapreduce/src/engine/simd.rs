//! SIMD scanning of text, prefetching, huge pages for hash tables, and a setting of `malloc`. All
//! of the crate's `unsafe` code is here.
//!
//! A [`Scan`] is written once, in terms of [`Vectors`]. [`scan`] compiles it twice, with AVX2 and
//! portably, and chooses between the two at run time. A test compares their results.
#![expect(
    unsafe_code,
    reason = "processor intrinsics, madvise and mallopt; each block says why it is sound"
)]

/// Classifies 64 bytes at once. Each result is a mask whose lowest bit stands for the first byte.
pub(super) trait Vectors {
    /// The bytes that equal `byte`.
    fn equal(bytes: &[u8; 64], byte: u8) -> u64;
    /// The ASCII letters.
    fn letters(bytes: &[u8; 64]) -> u64;
    /// The bytes that are not ASCII.
    fn beyond_ascii(bytes: &[u8; 64]) -> u64;
}

/// A search that goes through a text 64 bytes at a time.
pub(super) trait Scan {
    /// Examines the 64 bytes at offset `at`. An implementation must be `#[inline(always)]`:
    /// otherwise it is compiled without AVX2, and each vector instruction becomes a call.
    fn look<V: Vectors>(&mut self, at: usize, bytes: &[u8; 64]);
}

/// Runs `scan` over `text`, with the best instructions that the processor has. The last bytes are
/// padded with zeros to 64.
pub(super) fn scan(text: &[u8], scan: &mut impl Scan) {
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx2")
        && is_x86_feature_detected!("bmi1")
        && is_x86_feature_detected!("lzcnt")
        && is_x86_feature_detected!("popcnt")
    {
        // SAFETY: the processor has all instructions that the function is compiled with.
        unsafe { scan_with_avx2(text, scan) };
        return;
    }
    scan_with::<Portable>(text, scan);
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2,bmi1,lzcnt,popcnt")]
fn scan_with_avx2(text: &[u8], scan: &mut impl Scan) {
    scan_with::<avx2::Avx2>(text, scan);
}

#[inline(always)]
fn scan_with<V: Vectors>(text: &[u8], scan: &mut impl Scan) {
    let (chunks, rest) = text.as_chunks();
    for (number, chunk) in chunks.iter().enumerate() {
        scan.look::<V>(number * 64, chunk);
    }
    if !rest.is_empty() {
        let mut last = [0; 64];
        last[..rest.len()].copy_from_slice(rest);
        scan.look::<V>(chunks.len() * 64, &last);
    }
}

/// Asks the processor to load `slots[at]` into its cache.
#[inline(always)]
pub(super) fn prefetch<T>(slots: &[T], at: usize) {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        let slot = slots.as_ptr().wrapping_add(at);
        // SAFETY: SSE is part of x86-64. A prefetch has no effect that the program can see, and
        // may be given any address.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(slot.cast()) };
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = (slots, at);
}

/// Allocates a vector of `count` default values, and asks Linux to back it with huge pages. With 4 KiB pages, TLB
/// misses make counting with a large hash table about 10% slower.
pub(super) fn in_huge_pages<T: Copy + Default>(count: usize) -> Vec<T> {
    let mut values: Vec<T> = Vec::with_capacity(count);
    #[cfg(target_os = "linux")]
    {
        use rustix::mm::{Advice, madvise};
        const PAGE_BYTES: usize = 4 << 10;
        const HUGE_PAGE_BYTES: usize = 2 << 20;

        let start: *mut u8 = values.as_mut_ptr().cast();
        let skipped = start.align_offset(PAGE_BYTES);
        let bytes = (count * size_of::<T>()).saturating_sub(skipped);
        if bytes >= HUGE_PAGE_BYTES {
            // SAFETY: the range lies inside the vector's allocation, and the advice changes no
            // byte. If the kernel refuses the advice, the table is only slower.
            let _ = unsafe {
                madvise(
                    start.add(skipped).cast(),
                    bytes / PAGE_BYTES * PAGE_BYTES,
                    Advice::LinuxHugepage,
                )
            };
        }
    }
    values.resize(count, T::default());
    values
}

/// Lets glibc's `malloc` create at most `count` arenas. Other C libraries have none.
pub(super) fn set_arenas_max(count: i32) {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: `mallopt` takes two numbers, and sets this one under the lock of the main arena.
    let _ = unsafe { libc::mallopt(libc::M_ARENA_MAX, count) };
    let _ = count;
}

/// Portable code that looks at one byte at a time, unless the compiler vectorizes it.
pub(super) struct Portable;

impl Portable {
    #[inline(always)]
    fn bits(bytes: &[u8; 64], is_in: impl Fn(u8) -> bool) -> u64 {
        let mut bits = 0;
        for (at, &byte) in bytes.iter().enumerate() {
            bits |= u64::from(is_in(byte)) << at;
        }
        bits
    }
}

impl Vectors for Portable {
    #[inline(always)]
    fn equal(bytes: &[u8; 64], byte: u8) -> u64 {
        Self::bits(bytes, |other| other == byte)
    }

    #[inline(always)]
    fn letters(bytes: &[u8; 64]) -> u64 {
        Self::bits(bytes, |byte| byte.is_ascii_alphabetic())
    }

    #[inline(always)]
    fn beyond_ascii(bytes: &[u8; 64]) -> u64 {
        Self::bits(bytes, |byte| !byte.is_ascii())
    }
}

#[cfg(target_arch = "x86_64")]
mod avx2 {
    use std::arch::x86_64::{
        __m256i, _mm256_cmpeq_epi8, _mm256_loadu_si256, _mm256_min_epu8, _mm256_movemask_epi8,
        _mm256_or_si256, _mm256_set1_epi8, _mm256_sub_epi8,
    };

    use super::Vectors;

    /// Only [`super::scan_with_avx2`] may use this type, since that function runs only on
    /// processors with AVX2. All methods are inlined into it.
    pub(super) struct Avx2;

    /// Applies `bits` to both halves of `bytes`, and joins the two masks.
    #[inline(always)]
    fn both(bytes: &[u8; 64], bits: impl Fn(__m256i) -> i32) -> u64 {
        let half = |from: usize| {
            // SAFETY: `from` is 0 or 32, so 32 bytes follow in `bytes`. The load needs no
            // alignment. The processor has AVX2, see `Avx2`.
            bits(unsafe { _mm256_loadu_si256(bytes.as_ptr().add(from).cast()) }).cast_unsigned()
        };
        u64::from(half(0)) | u64::from(half(32)) << 32
    }

    impl Vectors for Avx2 {
        #[inline(always)]
        fn equal(bytes: &[u8; 64], byte: u8) -> u64 {
            // SAFETY: the processor has AVX2, see `Avx2`.
            both(bytes, |half| unsafe {
                let byte = _mm256_set1_epi8(byte.cast_signed());
                _mm256_movemask_epi8(_mm256_cmpeq_epi8(half, byte))
            })
        }

        #[inline(always)]
        fn letters(bytes: &[u8; 64]) -> u64 {
            // SAFETY: the processor has AVX2, see `Avx2`.
            both(bytes, |half| unsafe {
                let lowercase = _mm256_or_si256(half, _mm256_set1_epi8(0x20));
                let number = _mm256_sub_epi8(lowercase, _mm256_set1_epi8(b'a'.cast_signed()));
                let up_to_z = _mm256_min_epu8(number, _mm256_set1_epi8(25));
                _mm256_movemask_epi8(_mm256_cmpeq_epi8(number, up_to_z))
            })
        }

        #[inline(always)]
        fn beyond_ascii(bytes: &[u8; 64]) -> u64 {
            // SAFETY: the processor has AVX2, see `Avx2`.
            both(bytes, |half| unsafe { _mm256_movemask_epi8(half) })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default, PartialEq, Debug)]
    struct All(Vec<[u64; 4]>);

    impl Scan for All {
        #[inline(always)]
        fn look<V: Vectors>(&mut self, at: usize, bytes: &[u8; 64]) {
            assert_eq!(at, self.0.len() * 64);
            let equal = [b'\n', 0xff].map(|byte| V::equal(bytes, byte));
            self.0.push([V::letters(bytes), V::beyond_ascii(bytes), equal[0], equal[1]]);
        }
    }

    #[test]
    fn avx2_and_portable_code_agree_on_every_byte_at_every_offset() {
        for first in 0..=255_u8 {
            let text: Vec<u8> =
                (0..150_u8).map(|at| first.wrapping_add(at.wrapping_mul(5))).collect();
            let mut found = All::default();
            let mut portable = All::default();
            scan(&text, &mut found);
            scan_with::<Portable>(&text, &mut portable);
            assert_eq!(found, portable, "{text:?}");
            let bit = |at: usize, kind: usize| found.0[at / 64][kind] >> (at % 64) & 1 == 1;
            for (at, byte) in text.iter().enumerate() {
                assert_eq!(bit(at, 0), byte.is_ascii_alphabetic());
                assert_eq!(bit(at, 1), !byte.is_ascii());
                assert_eq!(bit(at, 2), *byte == b'\n');
                assert_eq!(bit(at, 3), *byte == 0xff);
            }
        }
    }
}
