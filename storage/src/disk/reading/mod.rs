//! Reading the log of a directory that is opened or inspected. Nothing here writes.

pub(crate) mod log_reader;
pub(crate) mod progress_log;
pub(crate) mod replay;
pub(crate) mod scan;
pub(crate) mod segment_reader;
mod window;
