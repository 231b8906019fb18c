//! Foresees the work and the memory that a new key takes from a table.
//!
//! A key whose node is taken needs a free one. If there is none, Lua resizes the table: it
//! counts the keys, chooses new sizes for both parts, and inserts all keys again (`ltable.c`).

use super::objects::{Node, SLOTS_SCANNED_PER_STEP, Table, Value};
use super::shared::Shared;

/// The price of moving one node, which is likely to miss the processor's cache.
const STEPS_PER_MOVED_NODE: usize = 2;

/// A table with fewer slots grows by so little that it needs no room made.
const LARGE_SLOTS: usize = 4096;

/// An array part has at most two to this power of slots.
const ARRAY_BITS_MAX: usize = 26;

/// What the insertion of a key takes, on top of the search for it.
#[derive(Clone, Copy, Default)]
pub(super) struct Insertion {
    pub(super) steps: usize,
    /// The size of the new parts of a large table.
    pub(super) bytes: usize,
}

impl Shared {
    /// Foresees the insertion of `key`, which `table` has no slot for.
    pub(super) fn insertion(&self, table: &Table, key: &Value) -> Insertion {
        let is_exact = self.rules.prices.foresees_resize;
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
