//! The batch of keys whose records are prefetched together.

use smallvec::SmallVec;

/// How many keys are fetched together. Their records fit into the first-level cache.
pub(crate) const KEYS_AHEAD: usize = 32;

/// One value for each of these keys.
pub(crate) type Ahead<T> = SmallVec<T, KEYS_AHEAD>;
