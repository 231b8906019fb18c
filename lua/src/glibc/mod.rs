//! The functions of the C library that Lua needs, with the results of the GNU C library on x86-64.
//!
//! Existing logs contain scripts that got those results, and must replay identically. Other C
//! libraries, versions and locales give different results, so `vm/portable.h` makes Lua call these
//! functions instead.

mod decimal;
pub(crate) mod printf;
pub(crate) mod strtod;
