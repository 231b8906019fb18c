//! Charges for allocations, collects garbage, and enforces the memory limit.
//!
//! Lua's incremental collector is stopped, because it falls far behind when a script creates large strings, and because
//! its work cannot be charged to the script. Instead, the allocator sets a flag when a collection is due. The
//! instruction hook (`hook.rs`) or the next `Stack::push` then runs a full collection.
//!
//! Garbage therefore does not count against the memory limit. A script exceeds the limit only if its live data does, or
//! if fragmentation grows the heap to about 1.5 times the limit.
//!
//! The allocator grants a block even if it exceeds the limit. If the allocation failed, Lua would
//! `longjmp` over the Rust functions that are running. To limit the overshoot, each operation that
//! can allocate much memory at once calls [`Shared::make_room`] first.
//!
//! The above does not apply to `Dialect::One`, which uses [`Memory::SizeClasses`](crate::dialect::Memory). There, Lua's
//! own collector runs, and the limit applies to the size of the heap.

use std::cell::Cell;
use std::ffi::c_void;

use super::ffi::{self, lua_State};
use super::heap::Heap;
use super::meter::{Exceeded, MEMORY_BYTES_MAX};
use super::shared::{GcTrigger, Shared};
use crate::context::Limits;

/// The size of a safety margin just below the maximum heap size.
///
/// Large allocations are checked in advance by `make_room`, which does not let them extend into the margin. Small
/// allocations are not checked. If one of them extends into the margin, a garbage collection becomes due.
const CROWDED_MARGIN_BYTES: usize = 8 << 20;

/// Lua's heap and the temporary Rust buffers of library functions may together use this many times the script's memory
/// limit.
const RUN_FACTOR: usize = 2;
pub(crate) const RUN_BYTES_MAX: usize = RUN_FACTOR * MEMORY_BYTES_MAX;

/// A collection is due when the used bytes have doubled, and have grown by at least this much. A
/// short script therefore needs no collection.
const GARBAGE_BYTES_MIN: usize = 512 << 10;

/// Each time the heap grows beyond its previous peak in this run, one extra step is charged for this many bytes of
/// growth. That pays for the operating system providing new pages.
const FRESH_BYTES_PER_STEP: usize = 48;

// The cost of a collection.
const STEPS_PER_COLLECTED_BLOCK: usize = 5;
const BYTES_COLLECTED_PER_STEP: usize = 256;

/// While this guard exists, a Rust buffer outside Lua's heap counts as memory of the running script.
pub(crate) struct BufferGuard<'a> {
    held_bytes: &'a Cell<usize>,
    before: usize,
}

impl Drop for BufferGuard<'_> {
    fn drop(&mut self) {
        self.held_bytes.set(self.before);
    }
}

impl GcTrigger {
    /// Begins a run in a heap that has just been restored.
    pub(super) fn reset(&self, heap: &Heap) {
        self.peak_bytes.set(heap.len());
        self.schedule(heap.blocks().map_or(0, |blocks| blocks.usage().bytes), MEMORY_BYTES_MAX);
    }

    fn schedule(&self, live_bytes: usize, bytes_max: usize) {
        let garbage_bytes = live_bytes.max(GARBAGE_BYTES_MIN);
        self.used_bytes_max.set((live_bytes + garbage_bytes).min(bytes_max));
        self.is_due.set(false);
    }
}

impl Shared {
    /// Applies the higher `limits` that the host grants. With the size-class allocator, only the
    /// step limit can be raised.
    pub(super) fn raise_limits(&self, limits: Limits) {
        self.meter.raise(limits.steps, self.heap.blocks().map_or(0, |_| limits.memory_bytes));
        self.heap.allow(self.meter.memory_bytes_max());
    }

    /// The largest heap, free blocks included.
    fn heap_bytes_max(&self) -> usize {
        self.meter.memory_bytes_max() / 2 * 3
    }

    fn crowded_bytes(&self) -> usize {
        self.heap_bytes_max() - CROWDED_MARGIN_BYTES
    }

    /// Stops Lua's own collector, and configures it so that one explicit step performs a full
    /// collection.
    ///
    /// # Safety
    ///
    /// `state` is a thread of this `Vm`.
    pub(super) unsafe fn take_over_collector(&self, state: *mut lua_State) {
        if self.heap.blocks().is_some() {
            // SAFETY: these options only set fields.
            unsafe {
                ffi::lua_gc(state, ffi::LUA_GCSETSTEPMUL, 0);
                ffi::lua_gc(state, ffi::LUA_GCSTOP, 0);
            }
        }
    }

    /// Ensures that the heap has space for a block of `bytes`. Collects garbage if a collection is due, or if the block
    /// does not fit. Fails if the block still does not fit afterwards.
    ///
    /// # Safety
    ///
    /// As for [`collect`](Self::collect).
    #[inline]
    pub(super) unsafe fn make_room(
        &self,
        state: *mut lua_State,
        bytes: usize,
    ) -> Result<(), Exceeded> {
        let Some(blocks) = self.heap.blocks() else { return Ok(()) };

        let fits = || bytes == 0 || blocks.has_room(bytes, self.crowded_bytes());
        if self.gc_trigger.is_due.get()
            || blocks.usage().bytes + bytes > self.meter.memory_bytes_max()
            || !fits()
        {
            // SAFETY: the caller vouches for the state.
            unsafe { self.collect(state)? };
            self.meter.check_memory(blocks.usage().bytes + bytes)?;
            self.meter.require(fits(), Exceeded::Memory)?;
        }
        Ok(())
    }

    /// Runs a whole collection.
    ///
    /// # Safety
    ///
    /// `state` is the running thread, and is in a hook or in a library function. No reference
    /// points into its stack, or to an object that a script can no longer reach.
    #[cold]
    pub(super) unsafe fn collect(&self, state: *mut lua_State) -> Result<(), Exceeded> {
        /// The cost with the size-class allocator, which does not count its blocks.
        const HEAP_BYTES_PER_STEP: usize = 16;

        let Some(blocks) = self.heap.blocks() else {
            self.meter.spend(self.heap.len() / HEAP_BYTES_PER_STEP)?;
            // SAFETY: there are no finalizers that could fail.
            unsafe { ffi::lua_gc(state, ffi::LUA_GCCOLLECT, 0) };
            return Ok(());
        };

        let usage = blocks.usage();
        let block_steps = usage.blocks * STEPS_PER_COLLECTED_BLOCK;
        self.meter.spend(block_steps + usage.bytes / BYTES_COLLECTED_PER_STEP)?;
        // SAFETY: there are no finalizers that could fail. A collection starts Lua's own collector
        // again.
        unsafe {
            ffi::lua_gc(state, ffi::LUA_GCSTEP, 0);
            ffi::lua_gc(state, ffi::LUA_GCSTOP, 0);
        }
        self.gc_trigger.schedule(blocks.usage().bytes, self.meter.memory_bytes_max());
        Ok(())
    }

    /// Fails unless the run may hold a buffer of `bytes` outside the heap.
    #[inline]
    pub(super) fn check_buffer(&self, bytes: usize) -> Result<(), Exceeded> {
        self.meter.check_memory(bytes)?;
        self.check_outside(bytes)
    }

    /// Counts `bytes` outside the heap until the result is dropped.
    pub(super) fn hold(&self, bytes: usize) -> Result<BufferGuard<'_>, Exceeded> {
        self.check_outside(bytes)?;
        let before = self.held_bytes.replace(self.held_bytes.get() + bytes);
        Ok(BufferGuard { held_bytes: &self.held_bytes, before })
    }

    #[inline]
    fn check_outside(&self, bytes: usize) -> Result<(), Exceeded> {
        let total = self.gc_trigger.peak_bytes.get() + self.held_bytes.get() + bytes;
        if self.heap.blocks().is_some() {
            self.meter
                .require(total <= RUN_FACTOR * self.meter.memory_bytes_max(), Exceeded::Memory)?;
        }
        self.heap.admit(total);
        Ok(())
    }

    /// Updates the collection trigger and checks the heap limit after an allocation.
    ///
    /// `old_top` is the top of the heap before that allocation. Returns the cost of the memory that
    /// this run uses for the first time.
    #[inline]
    fn note_growth(&self, old_top: usize) -> usize {
        let top = self.heap.len();
        let Some(blocks) = self.heap.blocks() else {
            let _ = self.meter.check_memory(top);
            return 0;
        };

        let is_crowded = top > old_top.max(self.crowded_bytes());
        if is_crowded || blocks.usage().bytes > self.gc_trigger.used_bytes_max.get() {
            self.gc_trigger.is_due.set(true);
            let _ = self.meter.require(top <= self.heap_bytes_max(), Exceeded::Memory);
        }

        let old_peak = self.gc_trigger.peak_bytes.get();
        self.gc_trigger.peak_bytes.set(old_peak.max(top));
        top.saturating_sub(old_peak) / FRESH_BYTES_PER_STEP
    }
}

/// The allocation function that Lua calls. It charges steps for each allocation, but cannot report an exceeded limit
/// itself. The `Meter` remembers the limit, so the script is stopped at its next charge.
pub(super) unsafe extern "C" fn allocate(
    shared: *mut c_void,
    old: *mut c_void,
    old_len: usize,
    len: usize,
) -> *mut c_void {
    const ALLOCATION_STEPS: usize = 4;

    // SAFETY: Lua passes the pointer that `Vm::new` gave it.
    let shared: &Shared = unsafe { &*shared.cast() };
    let old_top = shared.heap.len();
    // SAFETY: Lua passes a block of its own with the true length.
    let new = unsafe { shared.heap.resize(old.cast(), old_len, len) };

    if len > 0 {
        let _ = shared.meter.require(!new.is_null(), Exceeded::Memory);
        let growth_steps = shared.note_growth(old_top);
        let byte_steps = len >> shared.rules.costs.bytes_allocated_per_step.ilog2();
        let _ = shared.meter.spend(ALLOCATION_STEPS + byte_steps + growth_steps);
    }
    new.cast()
}
