//! Reads the messages of a student's Raft, provided that they use the names of Figures 2 and 13.

use serde_json::Value;

/// Returns the term of a request that only a leader may send: `AppendEntries` or `InstallSnapshot`.
/// Returns `None` for any other request, and if the format is not recognized.
pub(crate) fn leader_term(method: &str, args: &Value) -> Option<u64> {
    ["AppendEntries", "InstallSnapshot"].contains(&method).then(|| args["term"].as_u64())?
}

/// The failure message for a `sender` that has sent the leader-only request `method` in a `term`
/// that it does not lead.
pub(crate) fn sent_without_leading(sender: usize, method: &str, term: u64) -> String {
    format!(
        "S{sender} sends {method} in term {term}, which it does not lead: check the role and \
         build the whole request in one critical section"
    )
}
