//! Runs the Lua scripts of Redis 7 so that every node of a cluster gets the same result.
//!
//! ```
//! use oarlock_lua::{Dialect, Host, Reply, Script, ScriptInput};
//!
//! struct Echo;
//! impl Host for Echo {
//!     fn call(&mut self, command: &[&[u8]]) -> (Reply, u64) {
//!         (Reply::Bulk(command.concat()), 0)
//!     }
//! }
//!
//! let script = Script::compile(b"return redis.call('get', KEYS[1])", Dialect::Two)?;
//! let result = script.run(ScriptInput::new(&["k"], &[], 7), &mut Echo);
//! assert_eq!(result.reply, Ok(Reply::Bulk(b"getk".to_vec())));
//! # Ok::<(), String>(())
//! ```
//!
//! - **Deterministic.** Lua has a private heap, which is restored from a saved copy (an *image*)
//!   before each run (`vm/heap`). So addresses, the order of a table's keys and the garbage
//!   collector's work depend only on the script and its input.
//! - **Bounded.** Each instruction (`vm/hook.rs`), library function and allocation costs *steps*.
//!   A script that has used up its steps or its memory executes no further instruction, so it
//!   cannot catch that error.
//! - **Sandboxed.** A script has no files, no real clock, no bytecode loader and no finalizers
//!   (`library`).
//!
//! No result depends on the processor, the compiler, its flags, the C library or the locale. Where
//! the C standard does not specify a result, this crate reproduces that of GCC and the GNU C
//! library on plain x86-64. To do so, `build.rs` compiles Lua with `vm/portable.h`, which redirects
//! those operations to the module `glibc` and to `nan.rs`.
//!
//! After a restart, a node replays the scripts in its Raft log, and must get the same results. Two internal details
//! affect those results. The cost of each operation in steps decides whether a script exceeds its limit. The order of
//! allocations decides which addresses a script sees. Costs and allocation order are therefore effectively part of the
//! log's format.
//!
//! A [`Dialect`] names one version of this behaviour, and `tests/scripts/determinism.rs` checks that released dialects
//! do not change. `benches/steps.rs` compares the costs with the time that the work really takes.
//!
//! **Boundary:** this crate knows no store and no command. Only the module `vm` is `unsafe`.
//!
//! Items that are hidden from this documentation are for Oarlock's other crates, and are not public
//! API.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![expect(
    clippy::cast_possible_wrap,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss,
    clippy::float_cmp,
    reason = "Lua's only number is the double, and Rust's casts give the same result on every machine"
)]

#[cfg(not(target_pointer_width = "64"))]
compile_error!("the memory of a script is counted in the sizes of a 64-bit machine");

mod cache;
mod context;
mod convert;
mod dialect;
mod elementary;
mod frame;
mod functions;
mod glibc;
mod library;
mod nan;
mod number;
mod pair;
mod power;
mod script;
mod source;
#[expect(unsafe_code, reason = "Lua is a C library")]
mod vm;

pub use context::{Host, Limits, Reply};
pub use dialect::Dialect;
#[doc(hidden)]
pub use functions::{Function, LoadError};
#[doc(hidden)]
pub use library::redis::sha1_hex;
#[doc(hidden)]
pub use script::{Library, PROCESS_BYTES_MAX, check_memory};
pub use script::{Script, ScriptInput, ScriptResult};
pub use vm::meter::{Exceeded, MEMORY_BYTES_MAX, SOURCE_BYTES_MAX, STEPS_MAX};
