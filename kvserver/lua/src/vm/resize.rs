//! Predicts the work and the memory that inserting a new key into a table will need.
//!
//! If the node that the key hashes to is occupied, Lua looks for a free node. If there is none, it
//! resizes the table: it counts the keys, chooses new sizes for the array part and the hash part,
//! and reinserts all keys (`ltable.c`).

use super::objects::{Node, SLOTS_SCANNED_PER_STEP, Table, Value};
use super::shared::Shared;

/// The cost of moving one node, which is likely to miss the processor's cache.
const STEPS_PER_MOVED_NODE: usize = 2;

/// A table with fewer slots than this grows by so little that its memory need not be checked in
/// advance.
const LARGE_SLOTS: usize = 4096;

/// The base-2 logarithm of the maximum size of an array part.
const ARRAY_BITS_MAX: usize = 26;

/// The cost of inserting a key, in addition to the cost of searching for it.
#[derive(Clone, Copy, Default)]
pub(super) struct Insertion {
    pub(super) steps: usize,
    /// The bytes that Lua will allocate to resize the table. It is 0 if there is no resize, or if the table is small.
    pub(super) bytes: usize,
}

impl Shared {
    /// Predicts the cost of inserting `key`, which has no slot in `table` yet.
    pub(super) fn insertion(&self, table: &Table, key: &Value) -> Insertion {
        let is_exact = self.rules.costs.predicts_resize;
        if is_exact && table.has_node_for(key) {
            return Insertion::default();
        }

        let distance = table.distance_to_free_node();
        let steps = distance.unwrap_or(table.capacity()) / SLOTS_SCANNED_PER_STEP;
        if distance.is_some() || !is_exact {
            return Insertion { steps, bytes: 0 };
        }

        let steps = steps + table.nodes().len() * STEPS_PER_MOVED_NODE;
        let bytes = if table.capacity() < LARGE_SLOTS { 0 } else { new_bytes(table, key) };
        Insertion { steps, bytes }
    }
}

/// The bytes that resizing allocates.
fn new_bytes(table: &Table, key: &Value) -> usize {
    let elements = (1..).zip(table.array()).filter(|(_, value)| !value.is_nil());
    let nodes = table.nodes().iter().filter(|node| !node.value.is_nil());
    let other_keys = nodes.map(|node| &node.key).chain([key]);
    let indexes = elements.map(|(index, _)| Some(index)).chain(other_keys.map(Value::index));

    // Counts the keys from 2^(n-1) + 1 to 2^n, for each n.
    let mut counts = [0; usize::BITS as usize];
    let mut keys = 0;
    for index in indexes {
        keys += 1;
        if let Some(index) = index {
            counts[index.next_power_of_two().ilog2() as usize] += 1;
        }
    }

    // The array part gets the largest size at which more than half of it is used.
    let (mut array_len, mut in_array, mut so_far) = (0, 0, 0);
    for (bits, count) in counts[..=ARRAY_BITS_MAX].iter().enumerate() {
        so_far += count;
        if so_far > (1 << bits) / 2 {
            (array_len, in_array) = (1 << bits, so_far);
        }
    }

    let new_elements = if array_len > table.array().len() { array_len } else { 0 };
    let new_nodes = usize::next_power_of_two(keys - in_array);
    new_elements * size_of::<Value>() + new_nodes * size_of::<Node>()
}
