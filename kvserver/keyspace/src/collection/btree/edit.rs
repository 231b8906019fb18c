//! Changes one leaf, and then rebalances the nodes above it.
//!
//! - A node that is too large is split in the middle.
//! - An element added at either end of the tree starts a new leaf if the old one is full, so that queues and streams
//!   have full leaves. An element added next to a very long one also starts a new leaf, which avoids copying the long
//!   one.
//! - An empty node is freed. A node that is less than a quarter full is merged with a neighbour if both fit into one.
//! - Replacing an element changes no branch if its leaf keeps its size, or ends up between a quarter full and full.
//! - A root with one child is replaced by that child.

use std::ops::Range;

use super::search::{Location, Path};
use crate::collection::chunks::{Chunks, Found};
use crate::collection::node::{
    self, Child, Element, Elements, LEAF_BYTES_MAX, Located, element_at,
};
use crate::level::costs::Work;

/// A change to adjacent elements of one leaf, or a *cut*, which removes adjacent whole leaves from one branch.
pub(super) struct Edit<'e, 'c> {
    path: Path<'c>,
    /// The height of the node at the end of the path: 1 for a cut, and otherwise 0.
    height: usize,
    /// The bytes of the leaf that are replaced, and how many elements they hold.
    span: Range<usize>,
    removed: usize,
    inserted: Option<Element<'e>>,
    /// Whether the new element gets a leaf of its own, before or after the one at the end of the path.
    begins_leaf: bool,
    /// The leaf's chunk, if the edit changes no other node.
    only_chunk: Option<u64>,
}

impl<'e, 'c> Edit<'e, 'c> {
    pub(super) fn inserting(location: Location<'_, 'c>, element: Element<'e>) -> Self {
        let bytes_max = node::bytes_max(location.leaf, 0);
        let overflows = location.leaf.len() + element.node_bytes() > bytes_max;
        Self {
            span: location.offset..location.offset,
            removed: 0,
            inserted: Some(element),
            begins_leaf: (overflows && location.is_at_edge) || location.leaf.len() > bytes_max,
            only_chunk: None,
            path: location.path,
            height: 0,
        }
    }

    pub(super) fn replacing(location: Location<'_, 'c>, element: Element<'e>) -> Self {
        let Location { leaf, chunk, .. } = location;
        let removing = Self::removing(location, 1);

        let bytes_max = node::bytes_max(leaf, 0);
        let new_len = leaf.len() - removing.span.len() + element.node_bytes();
        let is_in_shape = new_len == leaf.len() || (bytes_max / 4..=bytes_max).contains(&new_len);
        Self { inserted: Some(element), only_chunk: chunk.filter(|_| is_in_shape), ..removing }
    }

    /// Removes `count` elements from `location` on, or as many as its leaf has.
    pub(super) fn removing(location: Location<'_, 'c>, count: usize) -> Self {
        let elements = Elements::at(location.leaf, location.offset).take(count);
        let (last, located) =
            elements.enumerate().last().expect("there is an element at this location");
        Self {
            path: location.path,
            height: 0,
            span: location.offset..located.span.end,
            removed: last + 1,
            inserted: None,
            begins_leaf: false,
            only_chunk: None,
        }
    }

    /// Prepares a *cut*: an edit that removes whole leaves, starting at `location`. The leaves are children of one
    /// branch, and have at most `count` elements in total. Returns the edit and the chunk numbers of the leaves.
    ///
    /// Returns `None` if no leaf can be cut: `location` is not at the start of a leaf, the leaf is the root, or the
    /// leaf has more than `count` elements.
    pub(super) fn cutting(location: &Location<'_, 'c>, count: usize) -> Option<(Self, Vec<u64>)> {
        let (&(offset, _), path) = location.path.split_last().filter(|_| location.offset == 0)?;
        let mut cut = Self {
            path: path.into(),
            height: 1,
            span: offset..offset,
            removed: 0,
            inserted: None,
            begins_leaf: false,
            only_chunk: None,
        };

        let mut leaves = Vec::new();
        for located in Elements::at(location.branch, offset) {
            let Child { chunk, len } = located.child();
            if cut.removed + len > count {
                break;
            }
            cut.removed += len;
            cut.span.end = located.span.end;
            leaves.push(chunk);
        }
        (cut.removed > 0).then_some((cut, leaves))
    }

    /// The number of elements below a node on the path after the edit, given that it had `len` before.
    pub(super) fn len_after(&self, len: usize) -> usize {
        len + usize::from(self.inserted.is_some()) - self.removed
    }

    /// By how many bytes the leaf grows.
    fn added_bytes(&self) -> usize {
        self.inserted.map_or(0, Element::node_bytes).saturating_sub(self.span.len())
    }

    /// Applies the change to the tree with this root, and returns the tree's new height.
    pub(super) fn apply(&self, chunks: &mut Chunks<'c>, root: &mut Vec<u8>) -> usize {
        let removed = if self.height == 0 { self.removed } else { 0 };
        chunks.budget().count(Work::EditTree { height: self.path.len(), removed });
        if let Some((chunk, &(_, found))) = self.only_chunk.zip(self.path.last()) {
            let mut leaf = chunks.take_found(chunk, found, self.added_bytes());
            self.apply_below(chunks, &mut leaf, &[]);
            chunks.put(chunk, leaf);
            return self.path.len();
        }

        self.apply_below(chunks, root, &self.path);
        let mut height = split_root(chunks, root, self.path.len() + self.height);
        while height > 0 && replace_by_only_child(chunks, root) {
            height -= 1;
        }
        height
    }

    fn apply_below(
        &self,
        chunks: &mut Chunks<'c>,
        node: &mut Vec<u8>,
        path: &[(usize, Found<'c>)],
    ) {
        let Some((&(offset, found), path_below)) = path.split_first() else {
            match self.inserted {
                Some(element) => element.replace(node, self.span.clone()),
                None => node::splice(node, self.span.clone(), &[]),
            }
            return;
        };

        let height = path_below.len() + self.height;
        if let Some(element) = self.inserted.filter(|_| self.begins_leaf && height == 0) {
            let is_before = self.span.start == 0;
            return begin_leaf(chunks, node, offset, element, is_before);
        }

        let located = element_at(node, offset);
        let child = Child { len: self.len_after(located.child().len), ..located.child() };
        let span = located.span;
        if child.len == 0 {
            self.free_emptied(chunks, child.chunk, height);
            return node::splice(node, span, &[]);
        }

        let added_bytes = if height == 0 { self.added_bytes() } else { 0 };
        let mut content = chunks.take_found(child.chunk, found, added_bytes);
        self.apply_below(chunks, &mut content, path_below);
        let bytes_max = node::bytes_max(&content, height);
        if content.len() > bytes_max && (height > 0 || child.len > 1) {
            let children = children_of_pieces(chunks, &content, height, located.element.key);
            chunks.free(child.chunk);
            return node::splice(node, span, &[&children]);
        }

        let is_underfull = self.removed > 0 && content.len() < bytes_max / 4;
        chunks.put(child.chunk, content);
        child.overwrite(node, &span);
        if is_underfull {
            join_neighbour(chunks, node, offset, height);
        }
    }

    /// Frees the subtree at `chunk`, whose last elements this edit removes. The subtree is a single path, because each
    /// of its branches above the edited node has only one child.
    fn free_emptied(&self, chunks: &mut Chunks<'_>, chunk: u64, height: usize) {
        if height > self.height {
            let child = element_at(chunks.get(chunk), 0).child();
            self.free_emptied(chunks, child.chunk, height - 1);
        }
        if self.height == 0 { chunks.free(chunk) } else { chunks.cut_off(chunk) }
    }
}

/// Adds levels to a tree of this height until its root is short enough. Returns the new height.
pub(super) fn split_root(chunks: &mut Chunks<'_>, root: &mut Vec<u8>, mut height: usize) -> usize {
    while root.len() > node::root_bytes_max(height) {
        *root = children_of_pieces(chunks, root, height, &[]);
        height += 1;
    }
    height
}

/// Makes a leaf of `element`, before or after the child at `offset` of `branch`.
fn begin_leaf(
    chunks: &mut Chunks<'_>,
    branch: &mut Vec<u8>,
    offset: usize,
    element: Element<'_>,
    is_before: bool,
) {
    let mut leaf = Vec::new();
    element.write(&mut leaf);
    let new = Child { chunk: chunks.add(leaf), len: 1 };

    let located = element_at(branch, offset);
    let old = located.child();
    let mut children = Vec::new();
    let new_offset = if is_before {
        new.write(located.element.key, &mut children);
        old.write(element_at(chunks.get(old.chunk), 0).element.key, &mut children);
        offset
    } else {
        old.write(located.element.key, &mut children);
        new.write(element.key, &mut children);
        located.span.end
    };

    let span = located.span;
    node::splice(branch, span, &[&children]);
    join_neighbour(chunks, branch, new_offset, 0);
}

/// Splits the oversized `node` into pieces, and stores each piece as a new chunk. Returns the encoded branch elements
/// that point to these chunks. `separator` becomes the separator key of the first piece.
pub(super) fn children_of_pieces(
    chunks: &mut Chunks<'_>,
    node: &[u8],
    height: usize,
    separator: &[u8],
) -> Vec<u8> {
    let mut pieces = Vec::new();
    node::split(node, height, &mut pieces);

    let mut children = Vec::new();
    let mut previous = None;
    for piece in pieces {
        let child = Child { chunk: chunks.add(piece.to_vec()), len: node::count(piece, height) };
        let lowest = match previous.replace(piece) {
            None => separator,
            Some(previous) if height == 0 => node::separator_between(previous, piece),
            Some(_) => element_at(piece, 0).element.key,
        };
        child.write(lowest, &mut children);
    }
    children
}

/// Merges the child at `offset` of `branch` with a neighbour, if together they fill at most three quarters of a node.
///
/// The margin prevents the next few changes from splitting the node again.
fn join_neighbour(chunks: &mut Chunks<'_>, branch: &mut Vec<u8>, offset: usize, height: usize) {
    let pairs = Elements::of(branch).zip(Elements::of(branch).skip(1));
    let up_to_child = pairs.take_while(|(left, _)| left.span.start <= offset);
    let mut with_child = up_to_child.filter(|(_, right)| right.span.start >= offset);
    let fit_together = |(left, right): &(Located<'_>, Located<'_>)| {
        let [left, right] = [left, right].map(|located| chunks.get(located.child().chunk));
        left.len() + right.len() <= node::bytes_max(left, height) / 4 * 3
    };
    let Some((left, right)) = with_child.find(fit_together) else { return };

    let joined = Child { len: left.child().len + right.child().len, ..left.child() };
    let appended_bytes = chunks.get(right.child().chunk).len();
    let mut content = chunks.take(joined.chunk, appended_bytes);
    let mut appended = chunks.get(right.child().chunk);
    if height > 0 {
        // The first separator of a branch is ignored by searches. After the merge it is no longer first, so it is
        // replaced by the separator from the parent.
        let first = element_at(appended, 0);
        first.child().write(right.element.key, &mut content);
        appended = &appended[first.span.end..];
    }
    let end = content.len();
    node::splice(&mut content, end..end, &[appended]);
    chunks.put(joined.chunk, content);
    chunks.free(right.child().chunk);

    let [left_span, right_span] = [left.span, right.span];
    joined.overwrite(branch, &left_span);
    node::splice(branch, right_span, &[]);
}

/// Reduces the tree's height by one, if possible, and returns whether it did. That is possible if the branch `root` has
/// no child, or has a single child that is short enough to become the root.
fn replace_by_only_child(chunks: &mut Chunks<'_>, root: &mut Vec<u8>) -> bool {
    let Some(first) = Elements::of(root).next() else { return true };
    let chunk = first.child().chunk;
    if first.span.end < root.len() || chunks.get(chunk).len() > LEAF_BYTES_MAX {
        return false;
    }
    *root = chunks.take(chunk, 0);
    chunks.free(chunk);
    true
}
