//! Leases on popped elements: what a blocking pop takes stays in the replicated state until its client has received it.
//!
//! A node may crash after a pop is committed and before the reply is sent, which would lose a job. So the pop also
//! records a lease, and its result includes a [`Receipt`](crate::Receipt). The
//! client's node later updates the lease in one of three ways:
//!
//! - It **confirms** (acks) the lease once TCP has acknowledged the reply, and the client has either sent more input or
//!   had one second to do so. The lease is then deleted.
//! - It **hands back** (nacks) the lease if the connection fails before TCP has acknowledged the reply, or is reset
//!   within the following second. The elements return to their key. After a reset this happens only once for a job (see
//!   `collection::reset_marks`).
//! - It **extends** (extends) the lease. With the setting `confirm-pops next-command`, only the client's next command
//!   confirms a lease, and the node extends it until then.
//!
//! A node sends these acks, nacks and extensions together with its next write. If none arrives for a lease within 10 s
//! on the replicated clock, for example because the node has crashed, the elements return to their key. The node's side
//! is in `kvserver/resp/src/resp/serving/leases.rs`.
//!
//! Leases are ordinary records, so they are included in snapshots, and migrate with their slot.
//!
//! - `record`: the keys and values of these records.
//! - `pending`: writes, updates and finds them.
//! - `capacity`: limits them, and wakes the blocked pops when there is capacity again.
//! - `create`: records the lease for a pop.
//! - `put_back`: returns the elements of expired leases.

mod capacity;
mod create;
mod pending;
mod put_back;
pub(crate) mod record;

#[cfg(test)]
mod tests;
