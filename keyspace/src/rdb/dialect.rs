//! The differences between the servers that read the values that we encode.

/// The form in which a value is written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dialect {
    /// Whether a consumer has an active time beside its seen time, as since Redis 7.2.
    pub(super) has_active_times: bool,
    pub(super) back_length: BackLength,
    pub(super) expiring_fields: ExpiringFields,
}

/// The form of a hash with expiring fields. Neither server reads that of the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExpiringFields {
    /// The server is older than Redis 7.4 or Valkey 9.0.
    Unknown,
    OfRedis,
    OfValkey,
}

impl Dialect {
    /// The payloads of `DUMP` are those of the version that `INFO` names.
    pub(super) const OF_DUMP: Self = Self {
        has_active_times: true,
        back_length: BackLength::Padded,
        expiring_fields: ExpiringFields::OfRedis,
    };
}

/// The length of a listpack's item follows the item, with seven bits in each byte. The forms differ only for a length
/// that fills two or more bytes to the last bit. Each server crashes on the form that is not its own.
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
        let is_padded = self == Self::Padded && Self::is_disputed(len);
        (len.max(1).ilog2() / 7) as usize + 1 + usize::from(is_padded)
    }

    /// Whether the forms differ for an item of `len` bytes.
    pub(super) fn is_disputed(len: usize) -> bool {
        matches!(len, 0x3fff | 0x1f_ffff | 0xfff_ffff)
    }
}
