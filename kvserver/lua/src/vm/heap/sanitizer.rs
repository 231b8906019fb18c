//! Tells `AddressSanitizer` which bytes of a heap Lua may access.
//!
//! The sanitizer only tracks blocks from `malloc`, and would otherwise treat a heap as one large
//! object. Without the sanitizer, these functions do nothing.

/// The size of the poisoned zone on each side of a block's content. The content of two blocks is always at least this
/// far apart.
const MARGIN_BYTES: usize = 8;

#[cfg(address_sanitizer)]
// SAFETY: these functions change only the sanitizer's own records.
unsafe extern "C" {
    safe fn __asan_poison_memory_region(start: *const u8, len: usize);
    safe fn __asan_unpoison_memory_region(start: *const u8, len: usize);
}

#[inline]
pub(super) fn allow(start: *const u8, len: usize) {
    #[cfg(address_sanitizer)]
    __asan_unpoison_memory_region(start, len);
    let _ = (start, len);
}

#[inline]
fn forbid(start: *const u8, len: usize) {
    #[cfg(address_sanitizer)]
    __asan_poison_memory_region(start, len);
    let _ = (start, len);
}

/// Notes that a block of `old_len` bytes at `old` now has `len` bytes at `new`. Either may be null.
#[inline]
pub(super) fn note_resize(old: *const u8, old_len: usize, new: *const u8, len: usize) {
    let has_failed = new.is_null() && len > 0;
    if !has_failed {
        forbid(old, old_len.next_multiple_of(MARGIN_BYTES));
    }
    if !new.is_null() {
        forbid(
            new.wrapping_sub(MARGIN_BYTES),
            len.next_multiple_of(MARGIN_BYTES) + 2 * MARGIN_BYTES,
        );
        allow(new, len);
    }
}
