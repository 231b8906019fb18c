//! Reads the output of `oarlock status --json`.

use serde_json::Value;

/// A node that leads the first group, and its term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The node's id.
    pub id: usize,
    /// The term in which it leads.
    pub term: u64,
}

impl Leader {
    /// The first member that calls itself the leader in `status`.
    pub fn of(status: &Value) -> Option<Self> {
        let leader = members(status).iter().find(|member| member["status"]["role"] == "Leader")?;
        Some(Self { id: leader["id"].as_u64()? as usize, term: leader["status"]["term"].as_u64()? })
    }
}

/// What node `id` has said of itself in `status`. It is null if the node was not reached.
pub fn member_status(status: &Value, id: usize) -> &Value {
    let member = members(status).iter().find(|member| member["id"] == id);
    member.map_or(&Value::Null, |member| &member["status"])
}

fn members(status: &Value) -> &[Value] {
    status["members"].as_array().map_or(&[], Vec::as_slice)
}
