//! What the rule for failures knows of one connection.

/// What a connection's own commands tell of its client.
#[derive(Default)]
pub(super) struct Signs {
    /// Whether it has given a command that is typical of Sentinel clients.
    pub(super) follows_master: bool,
    /// Whether it has named a key of a worker that exits at an error.
    pub(super) exits_at_errors: bool,
    pub(super) has_used_data: bool,
}
