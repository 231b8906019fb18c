//! Lua 5.1 in a private heap, behind a safe interface.
//!
//! | file | job |
//! |---|---|
//! | `interpreter.rs` | owns the Lua state, and restores its heap before each run |
//! | `heap.rs` | the allocator, and images of the heap |
//! | `meter.rs` | counts steps, and enforces the limits |
//! | `hook.rs` | charges each instruction |
//! | `objects.rs` | reads Lua's internal structures to price an operation |
//! | `stack.rs`, `tables.rs`, `calls.rs` | the safe interface that library functions use |
//! | `shared.rs` | the state that Lua's callbacks need |
//!
//! The module uses the raw bindings of `mlua`, because its safe API cannot set the allocator.

pub(crate) mod calls;
pub(crate) mod heap;
mod hook;
pub(crate) mod interpreter;
pub(crate) mod meter;
mod objects;
mod shared;
pub(crate) mod stack;
mod tables;
