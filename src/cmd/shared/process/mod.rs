//! What belongs to the program's process as a whole: its exit code, its logger and its memory.

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod allocator;
pub(crate) mod exit_code;
pub(crate) mod logging;
pub(crate) mod memory;
#[cfg(target_os = "linux")]
pub(crate) mod readiness;
pub(crate) mod rights;
pub(crate) mod stop;
