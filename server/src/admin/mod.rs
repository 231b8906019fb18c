//! The `Node.…` RPC methods, which tools and other nodes use to query a node's status, change the membership and fetch
//! backups.
//!
//! To add a method, declare its `Method` and its types in `oarlock_shards::admin::messages`, and handle it in
//! `service.rs`. If tools call it on the client address, also state in `gate.rs` which permission it needs. During a
//! rolling upgrade, some nodes do not know the new method.
//!
//! | file | job |
//! |---|---|
//! | `service` | handles the methods |
//! | `gate` | decides which methods a caller on the client address may call |
//! | `gateways` | decides whether a gateway may connect |
//! | `admission`, `reach` | the leader's checks of a new member, and of one that has moved |
//! | `writes` | the number of writes that each node's clients have made |
//! | `usage` | whether clients send commands that several groups would refuse |
//! | `join` | the requests that a new node sends before it joins |

pub mod admission;
pub(crate) mod gate;
pub(crate) mod gateways;
pub(crate) mod join;
pub mod reach;
pub(crate) mod service;
pub mod usage;
pub mod writes;
