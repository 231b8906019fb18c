//! Intercepts the program's calls of `clock_gettime`, on which `SystemTime` and `Instant` are built.
//!
//! A program calls the C library's functions through its global offset table (GOT), which the dynamic loader fills and
//! then makes read-only. This file overwrites the table's entry for `clock_gettime` at run time. The alternative is to
//! define a symbol with that name. But that would affect every program that links this crate, and would clash with
//! another simulator that defines the symbol.

#![expect(
    unsafe_code,
    reason = "it writes the global offset table, and stands in for a C function"
)]

use std::ffi::{c_int, c_void};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Once, OnceLock};
use std::{ptr, slice};

use libc::{Elf64_Rela, clockid_t, dl_phdr_info, timespec};

const SECOND_NS: i64 = 1_000_000_000;

/// The tags of the dynamic section for the address and the size of each table of relocations: `DT_RELA` and
/// `DT_RELASZ`, `DT_JMPREL` and `DT_PLTRELSZ`.
const RELOCATION_TAGS: [[usize; 2]; 2] = [[7, 8], [23, 2]];

/// The relocations that fill the global offset table: `GLOB_DAT` and `JUMP_SLOT`.
const TABLE_RELOCATIONS: &[u32] = if cfg!(target_arch = "x86_64") {
    &[6, 7]
} else if cfg!(target_arch = "aarch64") {
    &[1025, 1026]
} else {
    &[]
};

type ClockGettime = unsafe extern "C" fn(clockid_t, *mut timespec) -> c_int;

/// The C library's own `clock_gettime`. It is saved here before the global offset table is patched.
static REAL: OnceLock<ClockGettime> = OnceLock::new();

/// Patches the global offset table, so that calls of `clock_gettime` reach this module. Only the first call in a
/// process has an effect. It does nothing if the program's table has no entry for that function.
pub(super) fn redirect() {
    static REDIRECTED: Once = Once::new();

    if cfg!(miri) || TABLE_RELOCATIONS.is_empty() {
        return;
    }
    REDIRECTED.call_once(|| {
        // SAFETY: the callback has the contract that this function asks for, and needs no data.
        unsafe { libc::dl_iterate_phdr(Some(redirect_in_program), ptr::null_mut()) };
    });
}

/// The callback for `dl_iterate_phdr`, which visits the main program first. Returning 1 ends the iteration before the
/// shared libraries.
unsafe extern "C" fn redirect_in_program(
    info: *mut dl_phdr_info,
    _: usize,
    _: *mut c_void,
) -> c_int {
    // SAFETY: the loader passes a valid description.
    let info = unsafe { &*info };
    // SAFETY: the description points at so many headers.
    let headers = unsafe { slice::from_raw_parts(info.dlpi_phdr, info.dlpi_phnum.into()) };
    let base = info.dlpi_addr as usize;
    let segment = |kind| {
        let header = headers.iter().find(|header| header.p_type == kind)?;
        let start = base.wrapping_add(header.p_vaddr as usize);
        Some(start..start + header.p_memsz as usize)
    };

    if let Some((dynamic, read_only)) = segment(libc::PT_DYNAMIC).zip(segment(libc::PT_GNU_RELRO)) {
        // SAFETY: these are the program's segments, and the loader holds its lock during this call.
        unsafe { redirect_entries(&table_entries(base, dynamic), read_only) };
    }
    1
}

/// The addresses of the entries of the global offset table.
///
/// The entries are found through the relocations, and not by scanning the segment that contains the table. That segment
/// also holds Rust's immutable statics, which must not be changed. It also has padding between them, which a sanitizer
/// does not allow to be read.
///
/// # Safety
/// `dynamic` is the `PT_DYNAMIC` segment of the program, which is loaded at `base`.
unsafe fn table_entries(base: usize, dynamic: Range<usize>) -> Vec<usize> {
    // SAFETY: the segment consists of pairs of a tag and a value.
    let pairs = unsafe { items_at::<[usize; 2]>(dynamic) };
    let value_of = |tag: usize| {
        let mut used = pairs.iter().take_while(|pair| pair[0] != 0);
        used.find(|pair| pair[0] == tag).map(|pair| pair[1]).filter(|value| *value != 0)
    };

    let mut entries = Vec::new();
    for tags in RELOCATION_TAGS {
        let [Some(address), Some(bytes)] = tags.map(value_of) else { continue };
        // The loader has added the base, unless the segment is read-only.
        let start = if address < base { base + address } else { address };
        // SAFETY: the dynamic section says that the relocations are there.
        for relocation in unsafe { items_at::<Elf64_Rela>(start..start + bytes) } {
            if TABLE_RELOCATIONS.contains(&(relocation.r_info as u32)) {
                entries.push(base.wrapping_add(relocation.r_offset as usize));
            }
        }
    }
    entries
}

/// # Safety
/// `addresses` hold an array of `T` that no longer changes.
unsafe fn items_at<T>(addresses: Range<usize>) -> &'static [T] {
    let first = ptr::with_exposed_provenance(addresses.start);
    // SAFETY: the caller guarantees it.
    unsafe { slice::from_raw_parts(first, addresses.len() / size_of::<T>()) }
}

/// Changes those `entries` in the `read_only` segment that point to the real function.
///
/// # Safety
/// `entries` belong to the program's global offset table. `read_only` is its `PT_GNU_RELRO` segment, and no other
/// thread changes that segment's protection.
unsafe fn redirect_entries(entries: &[usize], read_only: Range<usize>) {
    let real = *REAL.get_or_init(|| libc::clock_gettime) as usize;
    // SAFETY: `sysconf` has no precondition.
    let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) }.unsigned_abs() as usize;

    // Compute the pages that the loader has made read-only. It rounds both ends of the segment down to a page boundary,
    // so a partial last page stays writable.
    let [first_page, pages_end] =
        [read_only.start, read_only.end].map(|address| address - address % page_bytes);
    let protect = |protection| {
        let pages = ptr::with_exposed_provenance_mut(first_page);
        // SAFETY: the pages hold data only, and stay readable.
        unsafe { libc::mprotect(pages, pages_end - first_page, protection) == 0 }
    };
    if !protect(libc::PROT_READ | libc::PROT_WRITE) {
        return;
    }

    for &address in entries.iter().filter(|address| read_only.contains(address)) {
        // SAFETY: the word is aligned, mapped and writable. Another thread that calls through it gets one of two
        // functions with the same contract.
        let word = unsafe { AtomicUsize::from_ptr(ptr::with_exposed_provenance_mut(address)) };
        if word.load(Ordering::Relaxed) == real {
            word.store(clock_gettime as ClockGettime as usize, Ordering::Release);
        }
    }
    protect(libc::PROT_READ);
}

unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    // SAFETY: the caller keeps the contract of the real function.
    let result = unsafe { REAL.wait()(clock, time) };

    let is_wall_clock = match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => true,
        libc::CLOCK_MONOTONIC
        | libc::CLOCK_MONOTONIC_COARSE
        | libc::CLOCK_MONOTONIC_RAW
        | libc::CLOCK_BOOTTIME => false,
        _ => return result,
    };
    if result == 0 {
        // SAFETY: the real function has written there.
        let time = unsafe { &mut *time };
        let shown_ns = super::reading(time.tv_sec * SECOND_NS + time.tv_nsec, is_wall_clock);
        time.tv_sec = shown_ns.div_euclid(SECOND_NS);
        time.tv_nsec = shown_ns.rem_euclid(SECOND_NS);
    }
    result
}
