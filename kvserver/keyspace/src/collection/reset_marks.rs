//! Records which elements of a list or sorted set were already redelivered after a TCP reset.
//!
//! A client that resets its connection may or may not have read the job that it popped, so the job returns to its
//! queue. But some client libraries close every connection with a reset, and their jobs would be redelivered forever.
//! So a job is redelivered at most once because of a reset.
//!
//! To enforce that, the queue stores a *mark*, a hash of the returned job, until the job is popped again. The result of
//! that second pop tells the node that the job had a mark. If the connection is then reset too, the node treats the job
//! as received.
//!
//! **A mark never outlives its elements,** so an identical job that is added later is not mistaken for the redelivered
//! one. The marks are stored after the trees in the key's value, 8 bytes each, and so move with the key.
//!
//! If one pop took several elements, they share one mark. Such a mark cannot be matched against a single element, so
//! any removal from the queue drops it. The removal of a long range drops all marks. A dropped mark can cause one more
//! redelivery, but never loses a job.

use std::hash::Hasher as _;

use siphasher::sip::SipHasher13;

/// A key keeps only this many of its latest marks.
const MARKS_MAX: usize = 64;

/// A hash of the elements that one pop took, and that returned to their queue after a TCP reset. Its lowest bit is set
/// if there are several elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ResetMark(pub(crate) [u8; 8]);

impl ResetMark {
    pub(crate) fn of(elements: impl Iterator<Item = impl AsRef<[u8]>>) -> Self {
        let mut hasher = SipHasher13::new();
        let mut count = 0_usize;
        for element in elements {
            let element = element.as_ref();
            hasher.write(&(element.len() as u64).to_le_bytes());
            hasher.write(element);
            count += 1;
        }
        Self((hasher.finish() << 1 | u64::from(count > 1)).to_le_bytes())
    }

    fn is_of_one_element(self) -> bool {
        self.0[0] & 1 == 0
    }
}

/// The marks of one key, the oldest first. Below level 3 there are none.
#[derive(Debug, Default)]
pub(crate) struct ResetMarks(Vec<ResetMark>);

impl ResetMarks {
    /// Reads the marks, which fill the remainder of a key's value.
    pub(crate) fn take(input: &mut &[u8]) -> Self {
        let (marks, _) = std::mem::take(input).as_chunks();
        Self(marks.iter().copied().map(ResetMark).collect())
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.extend(self.0.iter().flat_map(|mark| mark.0));
    }

    pub(crate) fn add(&mut self, mark: ResetMark) {
        if self.0.len() == MARKS_MAX {
            self.0.remove(0);
        }
        self.0.push(mark);
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    /// Records that a command other than a pop has removed or changed `element`.
    pub(crate) fn on_removal(&mut self, element: &[u8]) {
        if !self.is_empty() {
            let removed = ResetMark::of(std::iter::once(element));
            self.0.retain(|mark| mark.is_of_one_element() && *mark != removed);
        }
    }

    /// Records that `count` elements are about to be removed. Returns whether marks remain, in which case the caller
    /// must pass each removed element to [`on_removal`](Self::on_removal).
    pub(crate) fn begin_removal(&mut self, count: usize) -> bool {
        if count > MARKS_MAX {
            self.clear();
        }
        !self.is_empty()
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records that a pop has taken `elements`. Returns whether they had been returned to the key after a reset.
    pub(crate) fn on_pop(&mut self, elements: impl Iterator<Item = impl AsRef<[u8]>>) -> bool {
        if self.is_empty() {
            return false;
        }

        let popped = ResetMark::of(elements);
        if let Some(position) = self.0.iter().rposition(|mark| *mark == popped) {
            self.0.remove(position);
            return true;
        }
        // A mark must not outlive its elements. If the mark or the pop covers several elements, the pop may have taken
        // a marked element although the two hashes differ. So the mark is dropped in that case.
        self.0.retain(|mark| mark.is_of_one_element() && popped.is_of_one_element());
        false
    }
}
