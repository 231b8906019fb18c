//! Deduplication: a request takes effect at most once, however often its client sends it.
//!
//! | module | job |
//! |---|---|
//! | `table` | the server's half: which requests were executed, and their answers |
//! | `encoding` | the session table in a snapshot |
//! | `request_ids` | the client's half: gives each request an id |
//! | `once` | both halves, for any other state machine |

pub(crate) mod encoding;
pub(crate) mod once;
pub(crate) mod request_ids;
pub(crate) mod table;
