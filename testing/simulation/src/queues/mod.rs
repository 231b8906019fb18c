//! Job queues, as a workload and a reference model for `cluster` and `placement`: invariants 201 to
//! 203.
//!
//! Jobs are so long that a few fill a chunk. Producers push them, and workers pop them with a lease
//! (a *delivery* in the code), which they ack, nack or abandon. Other clients copy, rename, expire
//! and delete the queues' keys, so that chunks change owners and become garbage.
//!
//! - `action`: what clients do, and the operations by which they do it.
//! - `observation`: what a store holds of a queue.
//! - `model`: checks that each observation follows from the previous one.

pub(crate) mod action;
pub(crate) mod model;
pub(crate) mod observation;
