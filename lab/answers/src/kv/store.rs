//! The state machine. Every server applies the same requests to it in the same order.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::request::{Operation, Request};

/// The key-value data, and the table that deduplicates the clerks' writes. A snapshot holds both.
/// Without the table, a restarted server would apply a retried write again.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Store {
    data: BTreeMap<String, String>,
    /// For each clerk, the number of its last write. A clerk makes one request at a time, so all
    /// its earlier requests are done.
    last_writes: BTreeMap<u64, u64>,
}

impl Store {
    /// Applies a request, and returns the value that a get has found.
    pub(super) fn apply(&mut self, request: Request) -> String {
        let Request { clerk, number, key, operation } = request;
        let is_repeat = self.last_writes.get(&clerk).is_some_and(|&last| number <= last);
        match operation {
            // A duplicate get changes nothing, so it can simply read again.
            Operation::Get => return self.data.get(&key).cloned().unwrap_or_default(),
            _ if is_repeat => return String::new(),
            Operation::Put(value) => _ = self.data.insert(key, value),
            Operation::Append(value) => self.data.entry(key).or_default().push_str(&value),
        }
        self.last_writes.insert(clerk, number);
        String::new()
    }
}
