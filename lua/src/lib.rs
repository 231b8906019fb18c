//! Runs the Lua scripts of Redis 7 so that every node of a cluster gets the same result.
//!
//! ```
//! use oarlock_lua::{Call, Host, Reply, Script};
//!
//! struct Echo;
//! impl Host for Echo {
//!     fn call(&mut self, words: &[&[u8]]) -> (Reply, u64) {
//!         (Reply::Bulk(words.concat()), 0)
//!     }
//! }
//!
//! let script = Script::new(b"return redis.call('get', KEYS[1])")?;
//! let outcome = script.run(Call::new(&["k"], &[], 7), &mut Echo);
//! assert_eq!(outcome.reply, Ok(Reply::Bulk(b"getk".to_vec())));
//! # Ok::<(), String>(())
//! ```
//!
//! - **Deterministic.** Lua has a heap of its own, which is copied back from an image before each run (`vm/heap.rs`). So
//!   addresses, the order of a table's keys and the garbage collector follow from the script and its input alone.
//! - **Bounded.** Each instruction (`vm/hook.rs`), library function and allocation costs *steps*. A script that has used
//!   up its steps or its memory executes no further instruction, so it cannot catch that error.
//! - **Sandboxed.** There are no files, no real clock, no loading of bytecode and no finalizers (`library`).
//!
//! The text of NaN, `%d` of a number out of range, and a power of two literals (`2^0.3`) are left to the C library and the
//! processor. Nodes must have the same architecture and C library to agree on them.
//!
//! A log is applied again after a restart. So the prices in steps and the content of the heap are part of the log's format:
//! `tests/scripts/determinism.rs` pins them.
//!
//! **Boundary:** this crate knows no store and no command. `vm` alone is `unsafe`.

#![expect(
    clippy::cast_possible_wrap,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss,
    clippy::float_cmp,
    reason = "Lua's only number is the double, and Rust's casts give the same result on every machine"
)]

#[cfg(not(target_pointer_width = "64"))]
compile_error!("the memory of a script is counted in the sizes of a 64-bit machine");

mod context;
mod convert;
mod library;
mod number;
mod script;
#[expect(unsafe_code, reason = "Lua is a C library")]
mod vm;

pub use context::{Host, Reply};
pub use library::redis::sha1_hex;
pub use script::{Call, Outcome, Script};
pub use vm::meter::{Exceeded, MEMORY_BYTES_MAX, SOURCE_BYTES_MAX, STEPS_MAX};
