//! Reads the log, for recovery and for inspection. Nothing in this module writes.

pub(crate) mod log_reader;
pub(crate) mod progress_log;
pub(crate) mod replay;
pub(crate) mod scan;
pub(crate) mod segment_reader;
pub(crate) mod window;
