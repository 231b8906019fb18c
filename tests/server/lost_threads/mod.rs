//! A node that loses a needed thread ends, and names the thread.
//!
//! `sync/src/threads/faults.rs` describes the files by which a test makes a thread panic. Only a program
//! with debug assertions heeds them.

mod embedded;
#[cfg(debug_assertions)]
mod program;
