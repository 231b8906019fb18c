//! Leads the program's calls of `clock_gettime` through the tester. `SystemTime` and `Instant` call it.
//!
//! A program finds the C library's functions in its global offset table, which the loader fills and then makes
//! read-only. This file changes the entry there. A definition of the symbol would affect every program that links this
//! crate, and would clash with that of another simulator.

#![expect(
    unsafe_code,
    reason = "it writes the global offset table, and stands in for a C function"
)]

use std::ffi::{c_int, c_void};
use std::ptr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Once, OnceLock};

use libc::{clockid_t, dl_phdr_info, timespec};

const SECOND_NS: i64 = 1_000_000_000;

type ClockGettime = unsafe extern "C" fn(clockid_t, *mut timespec) -> c_int;

/// The C library's function. It is set before the table is changed.
static REAL: OnceLock<ClockGettime> = OnceLock::new();

/// Changes the table, once for the process. It does nothing if the program has no such entry.
pub(super) fn redirect() {
    static REDIRECTED: Once = Once::new();
    REDIRECTED.call_once(|| {
        // SAFETY: the callback has the contract that this function asks for, and needs no data.
        unsafe { libc::dl_iterate_phdr(Some(redirect_in_program), ptr::null_mut()) };
    });
}

/// The loader calls it for the program first. The result stops the loader before the shared libraries.
unsafe extern "C" fn redirect_in_program(
    info: *mut dl_phdr_info,
    _: usize,
    _: *mut c_void,
) -> c_int {
    // SAFETY: the loader passes a valid description.
    let info = unsafe { &*info };
    // SAFETY: the description points at so many headers.
    let headers = unsafe { std::slice::from_raw_parts(info.dlpi_phdr, info.dlpi_phnum.into()) };

    if let Some(header) = headers.iter().find(|header| header.p_type == libc::PT_GNU_RELRO) {
        let start = info.dlpi_addr.wrapping_add(header.p_vaddr) as usize;
        // SAFETY: this is the segment that the loader has made read-only after it filled it.
        unsafe { redirect_in_segment(start, start + header.p_memsz as usize) };
    }
    1
}

/// Replaces each pointer to the real function between the addresses `start` and `end`.
///
/// # Safety
/// The range is the program's `PT_GNU_RELRO` segment, and no other thread changes its protection.
unsafe fn redirect_in_segment(start: usize, end: usize) {
    const WORD_BYTES: usize = size_of::<usize>();

    let real = *REAL.get_or_init(|| libc::clock_gettime) as usize;
    // SAFETY: `sysconf` has no precondition.
    let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) }.unsigned_abs() as usize;

    // The loader rounds both ends down. A last, partial page stays writable.
    let [first_page, pages_end] = [start, end].map(|address| address - address % page_bytes);
    let protect = |protection| {
        let pages = ptr::with_exposed_provenance_mut(first_page);
        // SAFETY: the pages hold data only, and stay readable.
        unsafe { libc::mprotect(pages, pages_end - first_page, protection) == 0 }
    };
    if !protect(libc::PROT_READ | libc::PROT_WRITE) {
        return;
    }

    for address in (start.next_multiple_of(WORD_BYTES)..end - end % WORD_BYTES).step_by(WORD_BYTES)
    {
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
        time.tv_sec = shown_ns / SECOND_NS;
        time.tv_nsec = shown_ns % SECOND_NS;
    }
    result
}
