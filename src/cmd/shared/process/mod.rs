//! Process-wide concerns: the exit code, logging, memory, signals and the service manager.

#[cfg(target_os = "linux")]
pub(crate) mod activation;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod allocator;
pub(crate) mod exit_code;
pub(crate) mod logging;
pub(crate) mod memory;
pub(crate) mod permissions;
#[cfg(target_os = "linux")]
pub(crate) mod readiness;
pub(crate) mod stop;
