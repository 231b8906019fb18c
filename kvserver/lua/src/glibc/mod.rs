//! Rust versions of the C library functions that Lua needs. They return exactly what the GNU C library returns on
//! x86-64.
//!
//! Existing Raft logs contain scripts that ran with that library, and replaying them must give identical results. Other
//! C libraries, versions and locales behave differently, so `vm/portable.h` makes Lua call these functions instead of
//! the system's.

mod decimal;
pub(crate) mod printf;
pub(crate) mod strtod;
