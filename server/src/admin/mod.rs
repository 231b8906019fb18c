//! The methods `Node.…`, by which tools and other nodes ask a node for its status, change the members and
//! fetch backups.
//!
//! To add a method, declare its `Method` and its types in `messages.rs`, and handle it in `service.rs`. If tools call it
//! on the client address, also state in `gate.rs` which permission it needs. During a rolling upgrade, some nodes do not
//! know the new method.
//!
//! | file | job |
//! |---|---|
//! | `messages` | the methods and their arguments |
//! | `retry` | for how long a tool repeats a call |
//! | `service` | answers them |
//! | `gate` | decides which caller on the client address may call what |
//! | `gateways` | decides whether a gateway may connect |
//! | `admission`, `reach` | the leader's checks of a new member, and of one that has moved |
//! | `verify` | the call that has the replicas of a group compared |
//! | `writes` | the number of writes that each node's clients have made |
//! | `join` | a new node's questions before it joins |

pub mod admission;
pub(crate) mod gate;
pub(crate) mod gateways;
pub(crate) mod join;
pub mod messages;
pub mod reach;
pub mod retry;
pub(crate) mod service;
pub mod verify;
pub mod writes;
