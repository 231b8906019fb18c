//! A simulated operating system, for deterministic tests of unmodified code.
//!
//! A program that links this crate gets its own versions of some sixty functions of the C library. On a
//! thread that was started within [`run`] they are simulated, and on all other threads they call the real
//! ones. So the standard library, `parking_lot`, `crossbeam` and Oarlock run unchanged.
//!
//! - **Threads** have real stacks and thread-local variables, but only one runs at a time. It runs until it waits, or is
//!   preempted at a system call. The seed chooses the next one.
//! - **Time** is virtual. It jumps to the next deadline when all threads wait.
//! - **TCP** connects simulated [`Host`]s, and no byte reaches the real network. A link can be slow, or cut in
//!   one or both directions.
//! - **Files** are real, but a [`Disk`] decides how long a sync takes, whether it fails, and whether there is room.
//! - **Random bytes** come from the seed.
//! - **Child processes** are real, and their threads take turns with all others if they preload the library of
//!   `oarlock-kernel-preload`. They can be stopped, signalled and killed, and can use pipes.
//!
//! Threads on different hosts can run in the same real process, and then share its static variables. The exception is a
//! `ProcessLocal` of `oarlock-sync`, which has a separate value for each host. On those threads, a Lua script takes
//! virtual time in proportion to the work that it does, counted in steps. All other computation takes almost no virtual
//! time. A seed gives the same run in each new process.
//!
//! ```
//! use std::io::{Read, Write};
//! use std::net::{TcpListener, TcpStream};
//! use std::time::Duration;
//!
//! use oarlock_kernel::Host;
//!
//! let greeting = oarlock_kernel::run(7, || {
//!     let server = Host::new(1);
//!     server.spawn("server", move || {
//!         let (mut stream, _) = TcpListener::bind((server.address(), 80))?.accept()?;
//!         std::thread::sleep(Duration::from_secs(3600));
//!         stream.write_all(b"hello")
//!     });
//!     std::thread::sleep(Duration::from_secs(1));
//!
//!     let mut greeting = String::new();
//!     TcpStream::connect((server.address(), 80))?.read_to_string(&mut greeting)?;
//!     std::io::Result::Ok(greeting)
//! })?;
//! assert_eq!(greeting, "hello");
//! # std::io::Result::Ok(())
//! ```
//!
//! Only one simulated thread runs at a time. That thread and its process are said to have the *turn*.
//!
//! The modules, from the top down:
//!
//! - `control`: the API for tests.
//! - `c_library`: the replaced functions. They convert pointers into values, and contain all `unsafe` code.
//! - `turn`: passes the turn from thread to thread, using the contexts and the shared memory of `c_library`.
//! - `kernel`: the whole state, made of `descriptors`, `tcp` with its `links`, `disk`, `processes` and `scheduler`.

mod c_library;
mod control;
mod descriptors;
mod disk;
mod host;
mod kernel;
mod links;
mod number_map;
mod processes;
mod scheduler;
mod tcp;
#[cfg(test)]
mod tests;
mod turn;

pub use c_library::{CountingAllocator, PRELOAD_LIBRARY, SharingAllocator, join_run_of_parent};
pub use control::{
    cut, cut_one_way, elapsed, fingerprint, heal, run, set_bandwidth, set_latency,
    set_send_buffer_bytes, share_network, switches, true_wall_time,
};
pub use disk::Disk;
pub use host::Host;
