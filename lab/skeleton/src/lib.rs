//! Your solutions to the labs. README.md says where to begin.
//!
//! Add files and modules as you like, but keep the types that `tests/labs.rs` names.

// The skeleton has fields and arguments that nothing uses yet. Remove this line once they are used.
#![allow(dead_code, unused_variables)]

// These print as those of `std` do, but end a thread that prints without end.
#[allow(unused_macros)]
macro_rules! println {
    ($($text:tt)*) => {{ oarlock_lab::rt::count_printed_line(); std::println!($($text)*) }};
}
#[allow(unused_macros)]
macro_rules! eprintln {
    ($($text:tt)*) => {{ oarlock_lab::rt::count_printed_line(); std::eprintln!($($text)*) }};
}

pub mod kv;
// Lab 1 runs in real time, so it may use what `clippy.toml` forbids.
#[allow(clippy::disallowed_methods, clippy::disallowed_types)]
pub mod mr;
pub mod raft;
pub mod rsm;
pub mod rsmkv;
pub mod shardctrler;
pub mod shardgrp;
pub mod shardkv;
pub mod versioned;
