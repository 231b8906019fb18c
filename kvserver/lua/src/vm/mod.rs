//! Lua 5.1 in a private heap, behind a safe interface.
//!
//! | file | job |
//! |---|---|
//! | `interpreter.rs` | owns the Lua state, and restores its heap before each run |
//! | `heap/` | the allocator, and images of the heap |
//! | `memory.rs` | collects garbage, and enforces the memory limit |
//! | `meter.rs` | counts steps, and remembers an exceeded limit |
//! | `strings.rs` | avoids hash collisions between similar long strings |
//! | `hook.rs` | charges each instruction |
//! | `objects.rs`, `resize.rs` | read Lua's internal structures to compute the cost of an operation |
//! | `stack.rs`, `tables.rs`, `calls.rs` | the safe interface that library functions use |
//! | `portable.h`, `portable.rs` | replace what Lua leaves to the processor, the compiler and the C library |
//! | `shared.rs` | the state that Lua's callbacks need |
//! | `ffi.rs`, `prefix.h` | Lua's C API, under names that no other Lua in the program has |

pub(crate) mod calls;
mod ffi;
pub(crate) mod heap;
mod hook;
pub(crate) mod interpreter;
pub(crate) mod memory;
pub(crate) mod meter;
mod objects;
mod portable;
mod resize;
mod shared;
pub(crate) mod stack;
mod strings;
pub(crate) mod tables;
