//! The limits that scale with the members' memory: the largest value, request, reply, script heap and command.
//!
//! Each limit has a minimum (*floor*) that is safe for a node with 512 MiB. It grows with the memory that the cluster's
//! smallest member has beyond 512 MiB. The leader records that member's memory in the [settings](crate::Settings), so
//! all replicas use the same limits. The numbers here are part of the feature level, and must not change for a released
//! level.

use crate::operation::{
    ANSWER_BYTES_MAX, ELEMENT_BYTES_MAX, OpError, UNIT_WORK_BYTES_MAX, VALUE_BYTES_MAX,
};

/// The memory size for which the floors are chosen.
const FLOOR_MEMORY_BYTES: u64 = 512 << 20;

/// The member memory beyond which the default limits stop growing. The memory that a node sets aside for its clients'
/// requests and replies stops growing at this size too.
const DEFAULT_MEMORY_BYTES_MAX: u64 = 8 << 30;

/// The memory above `FLOOR_MEMORY_BYTES` is divided into this many equal parts. Each limit grows by a certain number of
/// these parts.
const PARTS: u64 = 32;

pub(crate) const VALUE: Scale = Scale { parts_max: 2, ..Scale::new(VALUE_BYTES_MAX, 1, 512 << 20) };
pub(crate) const REQUEST: Scale = Scale::new(8 << 20, 3, 1 << 30);
pub(crate) const REPLY: Scale = Scale::new(ANSWER_BYTES_MAX, 3, 1 << 30);
pub(crate) const SCRIPT: Scale = Scale::new(64 << 20, 4, 1 << 30);
pub(crate) const WORK: Scale = Scale::new(UNIT_WORK_BYTES_MAX, 10, 64 << 30);

/// How one limit grows with the memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scale {
    pub(crate) floor: u64,
    /// By how many parts of the memory (see `PARTS`) the default limit exceeds `floor`. `parts_max` is the
    /// corresponding number for the highest limit that an operator may choose.
    parts: u64,
    parts_max: u64,
    /// The most that the formats allow.
    pub(crate) ceiling: u64,
}

impl Scale {
    const fn new(floor: usize, parts: u64, ceiling: u64) -> Self {
        Self { floor: floor as u64, parts, parts_max: parts, ceiling }
    }

    /// The limit for members with this `memory`. `chosen` is the operator's value, or 0 for the default.
    pub(crate) fn limit(self, chosen: u64, memory: u64) -> u64 {
        match chosen {
            0 => self.floor + self.parts * part_of(memory.min(DEFAULT_MEMORY_BYTES_MAX)),
            _ => chosen.min(self.floor + self.parts_max * part_of(memory)),
        }
    }

    /// The least memory that a member needs for the limit `chosen` to apply in full.
    pub(crate) fn memory_for(self, chosen: u64) -> u64 {
        match chosen.saturating_sub(self.floor) {
            0 => 0,
            more => FLOOR_MEMORY_BYTES + more.div_ceil(self.parts_max) * PARTS,
        }
    }
}

fn part_of(memory: u64) -> u64 {
    memory.saturating_sub(FLOOR_MEMORY_BYTES) / PARTS
}

/// A store's current size limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SizeLimits {
    /// The longest value or argument: the setting `proto-max-bulk-len`.
    pub value_bytes: usize,
    /// The longest command or transaction: `client-query-buffer-limit`.
    pub request_bytes: usize,
    /// The longest reply: `reply-max-bytes`.
    pub reply_bytes: usize,
    /// The most memory of a script's values: `script-max-memory`.
    pub script_bytes: usize,
    /// The most that a command or transaction writes or copies: `command-max-memory`.
    pub work_bytes: usize,
}

impl SizeLimits {
    /// The limits below level 3, and while the members' memory is not known.
    pub const FLOOR: Self = Self {
        value_bytes: VALUE.floor as usize,
        request_bytes: REQUEST.floor as usize,
        reply_bytes: REPLY.floor as usize,
        script_bytes: SCRIPT.floor as usize,
        work_bytes: WORK.floor as usize,
    };

    /// No store has higher limits.
    #[doc(hidden)]
    pub const CEILING: Self = Self {
        value_bytes: VALUE.ceiling as usize,
        request_bytes: REQUEST.ceiling as usize,
        reply_bytes: REPLY.ceiling as usize,
        script_bytes: SCRIPT.ceiling as usize,
        work_bytes: WORK.ceiling as usize,
    };

    /// The longest element of a collection: a field with its value, or an entry of a stream.
    pub(crate) const fn element_bytes(&self) -> usize {
        ELEMENT_BYTES_MAX + 2 * (self.value_bytes - VALUE_BYTES_MAX)
    }

    /// The message of `error`, reworded to state the current limit. The standard message of an `OpError` is fixed, and
    /// states the limit's minimum. Returns `None` if the standard message is already correct.
    #[doc(hidden)]
    pub fn reword(&self, error: OpError) -> Option<String> {
        let (limit_of, hint): (fn(&Self) -> usize, _) = match error {
            OpError::ValueTooLong => (|it| it.value_bytes, ""),
            OpError::ElementTooLong => (Self::element_bytes, ""),
            OpError::AnswerTooLarge | OpError::TransactionAnswersTooLarge => {
                (|it| it.reply_bytes, " (reply-max-bytes)")
            }
            OpError::TooManyBytes
            | OpError::TransactionTooManyBytes
            | OpError::CollectionTooLarge => {
                (|it| it.work_bytes, " (command-max-memory; less if it reads little data)")
            }
            _ => return None,
        };

        let [floor, limit] = [&Self::FLOOR, self].map(limit_of);
        let [named, wanted] = [format!("{floor} bytes"), format!("{limit} bytes{hint}")];
        (limit != floor).then(|| error.to_string().replace(&named, &wanted))
    }
}

#[cfg(test)]
mod tests;
