//! Reads the messages of a student's Raft, as far as they have the names of Figures 2 and 13.

use serde_json::Value;

/// The term in which a request speaks as a leader. `None` for other and for unknown requests.
pub(crate) fn leader_term(method: &str, args: &Value) -> Option<u64> {
    ["AppendEntries", "InstallSnapshot"].contains(&method).then(|| args["term"].as_u64())?
}

/// Says that `sender` has sent a leader's request without leading.
pub(crate) fn sent_without_leading(sender: usize, method: &str, term: u64) -> String {
    format!(
        "S{sender} sends {method} in term {term}, which it does not lead: check the role and \
         build the whole request in one critical section"
    )
}
