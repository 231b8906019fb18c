//! A counted B+tree. Each branch knows how many elements are below each of its children, so an element
//! is found by its *rank*, its position from 0, as quickly as by its key.
//!
//! A tree is either *sorted* by the bytes of its keys, or a *sequence* in an order that the caller chooses. Only a
//! sorted tree may be searched by key, and only a sequence allows insertion at an arbitrary rank.
//!
//! Every operation takes logarithmic time, and fails before it begins if the command's budget is spent.
//!
//! ```text
//! var  the height: 0 if the root is a leaf
//! var  the number of elements
//! var  the length of the root
//!      the root (`node`)
//! ```

mod edit;
mod iter;
mod search;

use std::borrow::Cow;
use std::mem;
use std::ops::Range;

use crate::collection::chunks::Chunks;
use crate::collection::node::{Element, Elements, element_at};
use crate::database::SPARE_ROOM_DIVISOR;
use crate::encoding::{put_varint, take_varint};
use crate::level::costs::Work;
use crate::operation::OpError;
use edit::Edit;
pub(crate) use iter::Iter;
use search::{Root, Target};

/// A removal of at least this many elements detaches whole leaves without reading them. The leaves go on the garbage
/// list, from which later log entries free them.
const CUT_LEN_MIN: usize = 256;

/// A [`Builder`] buffers its elements in pieces (*runs*) of this size. When it finishes, it splits one run at a time
/// into leaves, and frees that run. It therefore never holds two copies of all elements.
const RUN_BYTES: usize = 896 << 10;

/// The root of a tree. Its other nodes are among the [`Chunks`] that each method takes.
#[derive(Clone, Debug, Default)]
pub(crate) struct BTree<'a> {
    root: Cow<'a, [u8]>,
    height: usize,
    len: usize,
}

impl<'a> BTree<'a> {
    /// Takes a tree from the beginning of `input`, where [`write`](Self::write) has put it.
    pub(crate) fn take(input: &mut &'a [u8]) -> Self {
        let [height, len, root_len] = [(); 3].map(|()| take_varint(input) as usize);
        let root = input.split_off(..root_len).expect("values are as they were written");
        Self { root: root.into(), height, len }
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        for field in [self.height, self.len, self.root.len()] {
            put_varint(out, field as u64);
        }
        out.extend_from_slice(&self.root);
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether all elements are in the root, so that going through them takes little time.
    pub(crate) fn is_small(&self) -> bool {
        self.height == 0
    }

    fn root(&self) -> Root<'_> {
        Root { node: &self.root, height: self.height, len: self.len }
    }

    fn apply<'c>(&mut self, chunks: &mut Chunks<'c>, edit: &Edit<'_, 'c>) {
        self.height = edit.apply(chunks, self.root.to_mut());
        self.len = edit.len_after(self.len);
    }
}

/// Bulk-loads a tree from elements that arrive in order, which is much faster than inserting them.
#[derive(Default)]
pub(crate) struct Builder {
    /// The earlier elements, in runs that are encoded as oversized leaves.
    runs: Vec<Vec<u8>>,
    /// The memory that was charged for a second copy of `leaf`.
    copy_bytes: usize,
    /// The latest elements, as one leaf.
    leaf: Vec<u8>,
    len: usize,
}

impl Builder {
    /// Appends an element.
    pub(crate) fn push(
        &mut self,
        chunks: &Chunks<'_>,
        element: Element<'_>,
    ) -> Result<(), OpError> {
        let budget = chunks.budget();
        if self.leaf.len() >= RUN_BYTES && budget.rules.works_in_bulk {
            self.leaf.shrink_to_fit();
            self.runs.push(mem::take(&mut self.leaf));
            budget.release(mem::take(&mut self.copy_bytes));
        }

        let copying = Work::BuildTree { len: element.len() };
        charge_element(chunks, element)?;
        budget.charge(copying)?;
        self.copy_bytes += (budget.rules.cost_of)(copying).bytes;

        let needed = element.node_bytes();
        if self.leaf.capacity() - self.leaf.len() < needed {
            self.leaf.reserve_exact(needed + self.leaf.len() / SPARE_ROOM_DIVISOR);
        }
        element.write(&mut self.leaf);
        self.len += 1;
        Ok(())
    }

    pub(crate) fn finish<'a>(mut self, chunks: &mut Chunks<'_>) -> Result<BTree<'a>, OpError> {
        let mut root = self.leaf;
        let has_runs = !self.runs.is_empty();
        if has_runs {
            self.runs.push(mem::take(&mut root));
        }
        for run in self.runs {
            let separator = element_at(&run, 0).element.key;
            root.extend(edit::children_of_pieces(chunks, &run, 0, separator));
        }

        let height = edit::split_root(chunks, &mut root, has_runs.into());
        chunks.budget().check_spent()?;
        Ok(BTree { root: root.into(), height, len: self.len })
    }
}

/// Access by rank.
impl BTree<'_> {
    /// The element at `rank`; `None` if the rank is out of range.
    pub(crate) fn at<'s>(
        &'s self,
        chunks: &'s Chunks<'_>,
        rank: usize,
    ) -> Result<Option<Element<'s>>, OpError> {
        if rank >= self.len {
            return Ok(None);
        }
        Ok(self.root().find(chunks, Target::Rank(rank))?.found.map(|found| found.element))
    }

    /// The elements at `ranks`, clamped to the tree's length. The iterator is double-ended.
    pub(crate) fn range<'s>(&'s self, chunks: &'s Chunks<'_>, ranks: Range<usize>) -> Iter<'s> {
        Iter::new(self.root(), chunks, ranks.start..ranks.end.min(self.len))
    }

    /// Copies the elements from the rank `first` to the end into a builder for a new tree.
    ///
    /// Returns `None` if the copy would take the command's total memory above `bytes_max`, or if an element exceeds the
    /// size limit.
    pub(crate) fn copy_tail(
        &self,
        chunks: &Chunks<'_>,
        first: usize,
        bytes_max: usize,
    ) -> Result<Option<Builder>, OpError> {
        let budget = chunks.budget();
        let mut copy = Builder::default();
        for element in self.range(chunks, first..self.len) {
            let element = element?;
            // A builder charges the memory of each element twice. It also refuses an element that exceeds the current
            // size limit, which can exist if the limit was higher when the element was stored.
            if budget.spent().bytes + 2 * element.len() > bytes_max
                || element.len() > budget.limits.element_bytes()
            {
                return Ok(None);
            }
            copy.push(chunks, element)?;
        }
        Ok(Some(copy))
    }

    /// All elements.
    pub(crate) fn iter<'s>(&'s self, chunks: &'s Chunks<'_>) -> Iter<'s> {
        self.range(chunks, 0..self.len)
    }

    /// Inserts an element at `rank` of a sequence. In a sorted tree, this may only append an element whose key is
    /// greater than all others.
    pub(crate) fn insert_at(
        &mut self,
        chunks: &mut Chunks<'_>,
        rank: usize,
        element: Element<'_>,
    ) -> Result<(), OpError> {
        assert!(rank <= self.len, "rank {rank} in a tree of {}", self.len);
        charge_element(chunks, element)?;
        let edit = Edit::inserting(self.root().find(chunks, Target::Rank(rank))?, element);
        self.apply(chunks, &edit);
        Ok(())
    }

    /// Replaces the element at `rank`. In a sorted tree the new element must have the same key.
    pub(crate) fn replace_at(
        &mut self,
        chunks: &mut Chunks<'_>,
        rank: usize,
        element: Element<'_>,
    ) -> Result<(), OpError> {
        assert!(rank < self.len, "rank {rank} in a tree of {}", self.len);
        charge_element(chunks, element)?;
        let edit = Edit::replacing(self.root().find(chunks, Target::Rank(rank))?, element);
        self.apply(chunks, &edit);
        Ok(())
    }

    /// Removes the elements at `ranks`, clamped to the tree's length. Each edit removes elements from one leaf, or
    /// whole leaves from one branch.
    pub(crate) fn remove_range(
        &mut self,
        chunks: &mut Chunks<'_>,
        ranks: Range<usize>,
    ) -> Result<(), OpError> {
        let len_after = self.len - ranks.end.min(self.len).saturating_sub(ranks.start);
        let cuts = self.len - len_after >= CUT_LEN_MIN && chunks.budget().rules.works_in_bulk;
        while self.len > len_after {
            let location = self.root().find(chunks, Target::Rank(ranks.start))?;
            let count = self.len - len_after;
            let cut = cuts.then(|| Edit::cutting(&location, count)).flatten();
            let (edit, leaves) =
                cut.unwrap_or_else(|| (Edit::removing(location, count), Vec::new()));
            for leaf in leaves {
                chunks.cut_off(leaf);
            }
            self.apply(chunks, &edit);
        }
        Ok(())
    }
}

/// Access by key, in a sorted tree.
impl BTree<'_> {
    /// The value of the element with this key.
    pub(crate) fn get<'s>(
        &'s self,
        chunks: &'s Chunks<'_>,
        key: &[u8],
    ) -> Result<Option<&'s [u8]>, OpError> {
        Ok(self.root().find(chunks, Target::Key(key))?.found.map(|found| found.element.value))
    }

    /// How many elements have a lower key. That is the rank of `key`, if the tree has it.
    pub(crate) fn rank_of(&self, chunks: &Chunks<'_>, key: &[u8]) -> Result<usize, OpError> {
        Ok(self.root().find(chunks, Target::Key(key))?.rank)
    }

    /// Inserts an element, or replaces the one with the same key. Returns whether the key is new.
    pub(crate) fn insert(
        &mut self,
        chunks: &mut Chunks<'_>,
        element: Element<'_>,
    ) -> Result<bool, OpError> {
        charge_element(chunks, element)?;
        let location = self.root().find(chunks, Target::Key(element.key))?;
        let is_new = location.found.is_none();

        let edit = if is_new {
            Edit::inserting(location, element)
        } else {
            Edit::replacing(location, element)
        };
        self.apply(chunks, &edit);
        Ok(is_new)
    }

    /// Removes the element with this key. Returns whether there was one.
    pub(crate) fn remove(&mut self, chunks: &mut Chunks<'_>, key: &[u8]) -> Result<bool, OpError> {
        let location = self.root().find(chunks, Target::Key(key))?;
        if location.found.is_none() {
            return Ok(false);
        }
        let edit = Edit::removing(location, 1);
        self.apply(chunks, &edit);
        Ok(true)
    }
}

/// Linear search, in a tree that [is small](Self::is_small).
impl BTree<'_> {
    /// The rank and the value of the first element with this key.
    pub(crate) fn find_in_root(
        &self,
        chunks: &Chunks<'_>,
        key: &[u8],
    ) -> Result<Option<(usize, &[u8])>, OpError> {
        let found = self.find_in_root_by(chunks, |candidate| candidate == key)?;
        Ok(found.map(|(rank, element)| (rank, element.value)))
    }

    /// The first element whose key `is_wanted`, with its rank.
    pub(crate) fn find_in_root_by(
        &self,
        chunks: &Chunks<'_>,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<Option<(usize, Element<'_>)>, OpError> {
        assert!(self.is_small(), "a tree of height {}", self.height);
        chunks.budget().charge(Work::SearchNode { elements: self.len })?;
        let mut elements = Elements::of(&self.root).map(|located| located.element).enumerate();
        Ok(elements.find(|(_, element)| is_wanted(element.key)))
    }
}

fn charge_element(chunks: &Chunks<'_>, element: Element<'_>) -> Result<(), OpError> {
    if element.len() > chunks.budget().limits.element_bytes() {
        return Err(OpError::ElementTooLong);
    }
    chunks.budget().charge(Work::NewElement { len: element.len() })
}
