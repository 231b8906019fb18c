//! What `tests/scenarios` and `tests/server` share. It works in virtual and in real time, and contains no tests.

#![allow(dead_code, reason = "each of the two test programs uses only a part")]

pub(crate) mod certificates;
pub(crate) mod clocks;
pub(crate) mod commands;
pub(crate) mod gateway;
pub(crate) mod machine;
pub(crate) mod processes;
