//! Reads the log, for recovery, scrubbing and the inspection tools. Nothing in this module writes.
//!
//! - `window` buffers the reads from one file.
//! - `scan` finds the valid batches of one segment, and classifies what follows them.
//! - `segment_reader` uses those two to read whole segments, in parallel if the log is large.
//! - `replay` applies batches in order to compute the state of the log.
//! - `log_reader` selects the segments to read, and checks them against each other and against
//!   `VOTE`.

pub(crate) mod log_reader;
pub(crate) mod progress_log;
pub(crate) mod replay;
pub(crate) mod scan;
pub(crate) mod segment_reader;
pub(crate) mod window;
