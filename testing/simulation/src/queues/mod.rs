//! Job queues, as a workload and a reference model for `cluster` and `placement`: invariants 201 to
//! 203.
//!
//! The store keeps the elements of a collection in blocks called *chunks*. The jobs are so long that a few of them fill
//! a chunk. Producers push jobs, and workers pop them with a lease. A worker then
//! acknowledges the job (ack), returns it to the queue (nack), or lets the lease expire. Other clients copy, rename,
//! expire and delete the queues' keys, so that chunks move between keys and become garbage.
//!
//! - `action`: what clients do, and the operations by which they do it.
//! - `observation`: what a store holds of a queue.
//! - `model`: checks that each observation follows from the previous one.

pub(crate) mod action;
pub(crate) mod model;
pub(crate) mod observation;
