//! A node that loses a required thread exits, and names the thread.
//!
//! `sync/src/threads/faults.rs` describes the files with which a test makes a thread panic. They take
//! effect only in a build with debug assertions.

mod embedded;
#[cfg(debug_assertions)]
mod program;
