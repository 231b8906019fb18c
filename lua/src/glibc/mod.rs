//! The functions of the C library that Lua needs, with the results of the GNU C library on x86-64.
//!
//! Logs hold scripts that got those results. Other C libraries, other versions and other locales
//! give other ones, so Lua calls these functions instead (`vm/portable.h`).

mod decimal;
pub(crate) mod printf;
pub(crate) mod strtod;
