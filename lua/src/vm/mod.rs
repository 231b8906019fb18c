//! Lua 5.1 in a heap of its own, behind a safe interface.
//!
//! It is built on `mlua`'s bindings, not on its safe API, which has no way to choose the allocator.

pub(crate) mod calls;
pub(crate) mod heap;
mod hook;
pub(crate) mod interpreter;
pub(crate) mod meter;
mod objects;
mod shared;
pub(crate) mod stack;
