//! The differences between the servers that read the values that we encode.

/// The variant of the RDB encoding in which a value is written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dialect {
    /// Whether a consumer has an active time in addition to its seen time, as it does since Redis 7.2.
    pub(super) has_active_times: bool,
    pub(super) back_length: BackLength,
    pub(super) expiring_fields: ExpiringFields,
}

/// The encoding of a hash with expiring fields. Redis and Valkey cannot read each other's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExpiringFields {
    /// The server is older than Redis 7.4 or Valkey 9.0.
    Unknown,
    OfRedis,
    OfValkey,
}

impl Dialect {
    /// The dialect of `DUMP` payloads, which matches the Redis version that `INFO` reports.
    pub(super) const FOR_DUMP: Self = Self {
        has_active_times: true,
        back_length: BackLength::Padded,
        expiring_fields: ExpiringFields::OfRedis,
    };
}

/// The encoding of the length that follows each listpack item, with seven bits in each byte.
///
/// The two forms differ only for three lengths: the largest that fits in two bytes, in three bytes and in four bytes. A
/// server that uses one form crashes when it reads the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BackLength {
    /// Such a length has a leading zero byte.
    Padded,
    /// The form of Redis 8.8 and Valkey 9.1.
    Shortest,
}

impl BackLength {
    /// How many bytes follow an item of `len` bytes.
    pub(super) fn bytes_for(self, len: usize) -> usize {
        let is_padded = self == Self::Padded && Self::differs_by_version(len);
        (len.max(1).ilog2() / 7) as usize + 1 + usize::from(is_padded)
    }

    /// Whether the forms differ for an item of `len` bytes.
    pub(super) fn differs_by_version(len: usize) -> bool {
        matches!(len, 0x3fff | 0x1f_ffff | 0xfff_ffff)
    }
}
