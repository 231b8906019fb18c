//! What tools, backups and nodes share of the `Node.…` RPC methods. The crate `oarlock-server` handles the methods.
//!
//! | file | job |
//! |---|---|
//! | `messages` | the methods and their arguments |
//! | `retry` | how long a tool retries a call |
//! | `verify` | the call that compares the replicas of a group |

pub mod messages;
pub mod retry;
pub mod verify;
