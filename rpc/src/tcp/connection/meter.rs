//! Reports the size of a connection's buffers to the memory budget of its server.

use std::sync::Arc;

/// Replaces a buffer's old size in a memory budget by its new one, both in bytes. It must not block.
pub type MemoryMeter = Arc<dyn Fn(usize, usize) + Send + Sync>;

/// Sizes are rounded down to this unit, so that short calls never touch the shared budget.
const UNIT_BYTES: usize = 64 << 10;

/// The amount for which one buffer is in the budget, until this value is dropped.
#[derive(Default)]
pub(crate) struct Charge {
    meter: Option<MemoryMeter>,
    bytes: usize,
}

impl Charge {
    pub(crate) fn new(meter: Option<MemoryMeter>) -> Self {
        Self { meter, bytes: 0 }
    }

    pub(crate) fn set(&mut self, bytes: usize) {
        let bytes = bytes - bytes % UNIT_BYTES;
        if let Some(meter) = self.meter.as_ref().filter(|_| bytes != self.bytes) {
            meter(self.bytes, bytes);
            self.bytes = bytes;
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
