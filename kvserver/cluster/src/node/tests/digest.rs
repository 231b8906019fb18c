//! A hash of log entries, replies and snapshots. Tests compare it with the hash that a released version produced, to
//! show that the formats have not changed.

/// FNV-1a, which no version of Rust changes.
pub(super) struct Digest(pub(super) u64);

impl Digest {
    pub(super) fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        }
    }
}
