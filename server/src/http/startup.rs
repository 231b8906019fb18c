//! What a node waits for before it serves, for `/readyz` and `/metrics`.

use parking_lot::Mutex;

/// The state of a node that does not serve yet.
#[derive(Debug, Default)]
pub(crate) struct Startup(Mutex<Option<Wait>>);

#[derive(Clone, Debug)]
pub(super) struct Wait {
    /// The label of the metric `oarlock_starting`.
    pub(super) reason: &'static str,
    pub(super) sentence: String,
}

impl Startup {
    /// Records that the node is waiting. `reason` is the value of the metric's label, and `why` is the explanation as
    /// it appears in the log.
    pub(crate) fn set_waiting(&self, reason: &'static str, why: &str) {
        let end = if why.ends_with('?') { "" } else { "." };
        *self.0.lock() = Some(Wait { reason, sentence: format!("The node waits: {why}{end}") });
    }

    /// Records that the node has stopped waiting for other nodes.
    pub(crate) fn set_advancing(&self) {
        *self.0.lock() = None;
    }

    pub(super) fn wait(&self) -> Wait {
        let opening = || Wait { reason: "opening", sentence: "The node is starting.".to_owned() };
        self.0.lock().clone().unwrap_or_else(opening)
    }
}
