//! Finds an element by rank or by key, descending from the root to a leaf.

use std::cmp::Ordering;

use smallvec::SmallVec;

use crate::bytes::warm;
use crate::collection::chunks::{Chunks, Found};
use crate::collection::node::{Elements, Located, SEPARATOR_BYTES_MAX, element_at, head_of};
use crate::level::costs::Work;
use crate::operation::OpError;

/// The path from the root to a leaf, with one pair for each branch. The pair holds the offset of the chosen child
/// within the branch, and a `Found` handle that saves looking up that child's chunk again.
pub(super) type Path<'c> = SmallVec<(usize, Found<'c>), 4>;

/// What a search looks for.
#[derive(Clone, Copy)]
pub(super) enum Target<'k> {
    /// The element at this rank, or the end of the tree.
    Rank(usize),
    /// The element with this key, or the place where it belongs.
    Key(&'k [u8]),
}

/// A node from which a search begins.
#[derive(Clone, Copy)]
pub(super) struct Root<'s> {
    pub(super) node: &'s [u8],
    pub(super) height: usize,
    /// How many elements the leaves at or below it have.
    pub(super) len: usize,
}

/// The result of a search.
pub(super) struct Location<'s, 'c> {
    pub(super) path: Path<'c>,
    pub(super) leaf: &'s [u8],
    /// The branch above the leaf; empty if the leaf is the root.
    pub(super) branch: &'s [u8],
    /// The number of the leaf's chunk, unless the leaf is the root.
    pub(super) chunk: Option<u64>,
    /// Where in the leaf the target is, or belongs.
    pub(super) offset: usize,
    pub(super) found: Option<Located<'s>>,
    /// How many elements of the tree come before this location.
    pub(super) rank: usize,
    /// How many of them are in the same leaf.
    pub(super) rank_in_leaf: usize,
    /// Whether this location is before the first element of the tree, or after the last.
    pub(super) is_at_edge: bool,
}

impl<'s> Root<'s> {
    pub(super) fn find<'c>(
        self,
        chunks: &'s Chunks<'c>,
        target: Target<'_>,
    ) -> Result<Location<'s, 'c>, OpError> {
        chunks.budget().check_spent()?;

        let mut path = Path::new();
        let mut subtree = self;
        let mut chunk = None;
        let mut branch = &[][..];
        let mut rank = 0;
        while subtree.height > 0 {
            let (located, skipped) = match target {
                Target::Rank(wanted) => subtree.child_with_rank(chunks, wanted - rank),
                Target::Key(key) => subtree.child_with_key(chunks, key),
            };
            let child = located.child();
            let (node, found) = chunks.find(child.chunk);
            path.push((located.span.start, found));
            chunk = Some(child.chunk);
            rank += skipped;
            branch = subtree.node;
            subtree = Self { node, height: subtree.height - 1, len: child.len };
        }

        let (rank_in_leaf, next) = match target {
            Target::Rank(wanted) => (wanted - rank, subtree.element_with_rank(wanted - rank)),
            Target::Key(key) => subtree.first_element_from(key),
        };
        let is_walked = next.is_some() || matches!(target, Target::Key(_));
        chunks.budget().count(Work::SearchNode { elements: usize::from(is_walked) * rank_in_leaf });
        rank += rank_in_leaf;

        let offset = next.as_ref().map_or(subtree.node.len(), |next| next.span.start);
        let found = next.filter(|next| match target {
            Target::Rank(_) => true,
            Target::Key(key) => next.element.key == key,
        });
        let is_at_edge = rank == 0 || rank == self.len;
        Ok(Location {
            path,
            leaf: subtree.node,
            branch,
            chunk,
            offset,
            found,
            rank,
            rank_in_leaf,
            is_at_edge,
        })
    }

    fn below(self, chunks: &'s Chunks<'_>, located: &Located<'_>) -> Self {
        let child = located.child();
        Self { node: chunks.get(child.chunk), height: self.height - 1, len: child.len }
    }

    /// The child that contains this rank, or else the last child, and the number of elements before it.
    fn child_with_rank(self, chunks: &Chunks<'_>, rank: usize) -> (Located<'s>, usize) {
        let mut children = Elements::of(self.node);
        let mut skipped = 0;
        let mut elements = 0;
        loop {
            let run = children.skip_children_within(rank - skipped);
            skipped += run.len;
            elements += run.children;

            let located = children.next().expect("a branch has a child");
            let len = located.child().len;
            if rank < skipped + len || located.span.end == self.node.len() {
                chunks.budget().count(Work::SearchNode { elements });
                return (located, skipped);
            }
            skipped += len;
            elements += 1;
        }
    }

    /// The child in which `key` belongs, and how many elements come before it.
    fn child_with_key(self, chunks: &'s Chunks<'_>, key: &[u8]) -> (Located<'s>, usize) {
        // The first child holds all keys below the second child's separator, so its own separator is ignored.
        let mut children = Elements::of(self.node);
        let mut skipped = 0;
        let mut elements = 1;
        loop {
            let run = head_of(key).map_or_default(|head| children.skip_children_before(head));
            skipped += run.len;
            elements += run.children;

            let child = children.next().expect("a branch has a child");
            let separator = children.clone().next().map(|next| next.element.key);
            let Some(separator) = separator.filter(|it| compare(it, key).is_le()) else {
                chunks.budget().count(Work::SearchNode { elements });
                return (child, skipped);
            };
            if may_be_cut_from(separator, key) {
                let (child, more) = self.child_among_cut(chunks, child.span.start, key);
                return (child, skipped + more);
            }
            skipped += child.child().len;
            elements += 1;
        }
    }

    /// Continues [`child_with_key`](Self::child_with_key) from the child at `offset`, when the branch's separator keys
    /// cannot determine where `key` belongs. That happens if separators were truncated to `SEPARATOR_BYTES_MAX`, and
    /// `key` begins with the same bytes.
    ///
    /// It does a binary search that compares `key` with the first full key in each candidate's subtree. Returns the
    /// child, and the number of elements below the children that it skipped from `offset` on.
    #[cold]
    fn child_among_cut(
        self,
        chunks: &'s Chunks<'_>,
        offset: usize,
        key: &[u8],
    ) -> (Located<'s>, usize) {
        chunks.budget().count(Work::SearchNode { elements: Elements::of(self.node).count() });
        let children: Vec<Located<'s>> = Elements::at(self.node, offset).collect();
        let nth = children[1..].partition_point(|child| {
            may_be_cut_from(child.element.key, key) && self.begins_at_or_below(chunks, child, key)
        });
        let skipped = children[..nth].iter().map(|located| located.child().len).sum();
        (children[nth].clone(), skipped)
    }

    /// Whether the first element below `child` is not above `key`.
    fn begins_at_or_below(self, chunks: &'s Chunks<'_>, child: &Located<'_>, key: &[u8]) -> bool {
        let mut subtree = self.below(chunks, child);
        while subtree.height > 0 {
            subtree = subtree.below(chunks, &element_at(subtree.node, 0));
        }
        let first_key = element_at(subtree.node, 0).element.key;
        chunks.budget().count(Work::Compare { len: first_key.len().min(key.len()) });
        first_key <= key
    }

    fn element_with_rank(self, rank: usize) -> Option<Located<'s>> {
        // A push at the end of a list need not go through the leaf.
        if rank == self.len { None } else { Elements::of(self.node).nth(rank) }
    }

    /// The first element of a leaf whose key is not below `key`, and how many elements come before it.
    fn first_element_from(self, key: &[u8]) -> (usize, Option<Located<'s>>) {
        warm(self.node);
        let mut elements = Elements::of(self.node);
        let first = head_of(key).map_or(0, |head| elements.skip_keys_below(head));
        match (first..).zip(elements).find(|(_, located)| compare(located.element.key, key).is_ge())
        {
            Some((skipped, located)) => (skipped, Some(located)),
            None => (self.len, None),
        }
    }
}

/// Whether `separator` is long enough to have been truncated, and is a prefix of `key`. Such a separator cannot tell
/// whether `key` belongs in the child before it or the child after it.
#[inline]
fn may_be_cut_from(separator: &[u8], key: &[u8]) -> bool {
    separator.len() >= SEPARATOR_BYTES_MAX && key.starts_with(separator)
}

#[inline]
fn compare(left: &[u8], right: &[u8]) -> Ordering {
    match (head_of(left), head_of(right)) {
        (Some(left), Some(right)) if left != right => left.cmp(&right),
        _ => left.cmp(right),
    }
}
