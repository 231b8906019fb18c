//! Where the transactions stand among the operations of a request.

use std::ops::{Deref, Range};

use smallvec::SmallVec;

type Ranges = SmallVec<Range<usize>, 1>;

/// A list of ranges with the size of one pointer. It is boxed because each request is moved several
/// times, and few requests contain a transaction.
#[derive(Clone, Debug, Default)]
pub(in crate::resp) struct Positions(Option<Box<Ranges>>);

impl FromIterator<Range<usize>> for Positions {
    fn from_iter<I: IntoIterator<Item = Range<usize>>>(ranges: I) -> Self {
        let mut ranges = ranges.into_iter().peekable();
        let has_any = ranges.peek().is_some();
        Self(has_any.then(|| Box::new(ranges.collect())))
    }
}

impl Deref for Positions {
    type Target = [Range<usize>];

    fn deref(&self) -> &Self::Target {
        self.0.as_deref().map_or(&[], Ranges::as_slice)
    }
}
