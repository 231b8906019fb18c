//! Deliveries: the elements that a pop has taken stay in the state until the client has them.
//!
//! A node may die after a pop is committed and before its reply is sent. So the pop also notes a
//! *delivery*, and answers with a [`Receipt`](crate::Receipt). The node confirms the delivery once the
//! client's machine has the reply. If the node hands the delivery back, or says nothing for ten seconds,
//! the elements return to their key. A node that waits for a worker's next command prolongs the delivery.
//!
//! Deliveries are records of the tree, so snapshots and moves between groups treat them like chunks.
//!
//! - `record`: the keys and values of these records.
//! - `pending`: writes, settles and finds them.
//! - `room`: limits them, and tells the waiting pops when there is room again.
//! - `note`: what a pop calls.
//! - `put_back`: returns the elements of overdue deliveries.

mod note;
mod pending;
mod put_back;
pub(crate) mod record;
mod room;

#[cfg(test)]
mod tests;
