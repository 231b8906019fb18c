//! The times at which the expiry sweep must examine a key because of the two additional expiry indexes (see
//! `keyspace::listings`). They cover expiring hash fields, and deadlines that were given as a Unix time.

use crate::clock::unix_time_in;
use crate::collection::field_times::FieldTimes;
use crate::key::Value;

/// The deadlines under which a key appears in the indexes `FIELD_DEADLINES` and `ABSOLUTE_DEADLINES`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Listing {
    /// The earliest relative deadline of a field.
    pub(crate) field_relative: Option<u64>,
    /// The earliest absolute deadline of the key or of a field.
    pub(crate) absolute: Option<u64>,
}

impl Listing {
    #[inline]
    pub(crate) fn of(value: Value<&[u8]>) -> Self {
        Self::new(value.deadline, FieldTimes::of(value))
    }

    /// The listing of a key with this `deadline`, whose fields have these `times`.
    #[inline]
    pub(crate) fn new(deadline: Option<u64>, times: Option<FieldTimes>) -> Self {
        let is_absolute = |deadline: &u64| unix_time_in(*deadline).is_some();
        let key_deadline = deadline.filter(is_absolute);
        let Some(times) = times else {
            return Self { field_relative: None, absolute: key_deadline };
        };
        Self {
            field_relative: times.first_deadlines().find(|deadline| !is_absolute(deadline)),
            absolute: times.first_deadlines().filter(is_absolute).chain(key_deadline).min(),
        }
    }

    pub(crate) fn deadlines(self) -> impl Iterator<Item = u64> {
        self.field_relative.into_iter().chain(self.absolute)
    }
}
