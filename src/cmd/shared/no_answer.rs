//! The error of a tool whose node does not answer.

use oarlock_cli::exit::NoAnswer;
use oarlock_shards::admin::messages::likely_cause;

/// The error for the case that no node answers at `addr`.
pub(crate) fn no_answer(addr: &str) -> NoAnswer {
    NoAnswer::at(addr, likely_cause(addr))
}
