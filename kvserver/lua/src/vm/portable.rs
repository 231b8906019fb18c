//! The functions that Lua's C code calls in place of the C library's. `portable.h` declares them.
//!
//! Each has the same contract as the C function that it replaces: strings are zero-terminated, and
//! all pointers are valid. In addition, the `end` argument is never null.

use std::cell::Cell;
use std::ffi::{CStr, c_char, c_int, c_ulong};

use crate::glibc::printf::Conversion;
use crate::glibc::strtod;
use crate::{elementary, nan, number};

thread_local! {
    /// The function with which Lua's compiler evaluates `^` of two literals (constant folding). It depends on the
    /// dialect. It is stored in a thread-local variable, because Lua does not pass its state to that call.
    pub(super) static FOLDED_POW: Cell<fn(f64, f64) -> f64> = const { Cell::new(elementary::system_pow) };
}

#[unsafe(no_mangle)]
extern "C" fn oarlock_nan_of(left: f64, right: f64) -> f64 {
    nan::of(left, right)
}

#[unsafe(no_mangle)]
extern "C" fn oarlock_pow(base: f64, exponent: f64) -> f64 {
    FOLDED_POW.get()(base, exponent)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn oarlock_frexp(number: f64, exponent: *mut c_int) -> f64 {
    let (fraction, twos) = libm::frexp(number);
    // SAFETY: the caller vouches for the pointer.
    unsafe { exponent.write(twos) };
    nan::normalize(fraction, number)
}

#[unsafe(no_mangle)]
extern "C" fn oarlock_ldexp(number: f64, exponent: c_int) -> f64 {
    nan::normalize(libm::ldexp(number, exponent), number)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn oarlock_modf(number: f64, whole: *mut f64) -> f64 {
    let (fraction, whole_part) = libm::modf(number);
    // SAFETY: the caller vouches for the pointer.
    unsafe { whole.write(nan::normalize(whole_part, number)) };
    nan::normalize(fraction, number)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn oarlock_strtod(text: *const c_char, end: *mut *const c_char) -> f64 {
    // SAFETY: the caller vouches for the pointers.
    unsafe { read(text, end, strtod::strtod) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn oarlock_strtoul(
    text: *const c_char,
    end: *mut *const c_char,
    base: c_int,
) -> c_ulong {
    // SAFETY: the caller vouches for the pointers.
    unsafe { read(text, end, |text| strtod::strtoul(text, base as u32)) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn oarlock_write_number(out: *mut c_char, room: usize, number: f64) {
    // SAFETY: the caller vouches for the buffer.
    unsafe { write(out, room, number::lua_text(number).as_bytes()) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn oarlock_format_number(
    out: *mut c_char,
    room: usize,
    form: *const c_char,
    number: f64,
) {
    // SAFETY: the caller vouches for the pointers.
    unsafe { write(out, room, &Conversion::parse(CStr::from_ptr(form).to_bytes()).number(number)) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn oarlock_format_string(
    out: *mut c_char,
    room: usize,
    form: *const c_char,
    text: *const c_char,
) {
    // SAFETY: the caller vouches for the pointers.
    unsafe {
        let conversion = Conversion::parse(CStr::from_ptr(form).to_bytes());
        write(out, room, &conversion.string(CStr::from_ptr(text).to_bytes()));
    }
}

/// Parses the start of `text`, and sets `end` to the first byte that was not consumed.
unsafe fn read<T: Default>(
    text: *const c_char,
    end: *mut *const c_char,
    parse: impl FnOnce(&mut &[u8]) -> Option<T>,
) -> T {
    // SAFETY: the caller vouches for the pointers.
    unsafe {
        let mut rest = CStr::from_ptr(text).to_bytes();
        let number = parse(&mut rest);
        end.write(if number.is_some() { rest.as_ptr().cast() } else { text });
        number.unwrap_or_default()
    }
}

/// Copies `text` and a zero byte into a buffer of `room` bytes. Lua's buffers are large enough for
/// the longest possible text.
unsafe fn write(out: *mut c_char, room: usize, text: &[u8]) {
    assert!(text.len() < room, "a text of {} bytes for a buffer of {room}", text.len());
    // SAFETY: the buffer has room for both.
    unsafe {
        out.cast::<u8>().copy_from_nonoverlapping(text.as_ptr(), text.len());
        out.add(text.len()).write(0);
    }
}

#[cfg(all(test, target_arch = "x86_64", target_env = "gnu"))]
mod tests;
