//! Redis commands from a Rust program, without a Redis client.
//!
//! A [`Clerk`](crate::Clerk), a [`LocalClient`](crate::LocalClient) and any
//! [`Store`](crate::resp::Store) have the same two blocking methods. `command` sends a command on
//! data, and returns its reply as a [`Value`]. `pop` waits for an element of a list.
//!
//! ```
//! use std::collections::BTreeMap;
//! use std::time::Duration;
//!
//! use oarlock_kvserver::{KvOptions, KvServer};
//! use oarlock_raft::PeerId;
//! use oarlock_storage::MemoryPersister;
//!
//! let disk = Box::new(MemoryPersister::new());
//! let server = KvServer::open(PeerId(1), [].into(), disk, KvOptions::default())?;
//! let client = server.client();
//!
//! client.command(["HSET", "stock", "bolt", "5", "nut", "8"])?;
//! let stock: BTreeMap<String, u64> = client.command(["HGETALL", "stock"])?.to()?;
//! assert_eq!(stock["nut"], 8);
//!
//! let error = client.command(["INCR", "stock"]).unwrap_err();
//! assert_eq!(error.code(), Some("WRONGTYPE"));
//!
//! let worker = std::thread::spawn({
//!     let client = server.client();
//!     move || client.pop("jobs", Duration::from_secs(60))
//! });
//! client.command(["RPUSH", "jobs", "count the nuts"])?;
//! assert_eq!(worker.join().unwrap()?, Some(b"count the nuts".to_vec()));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # What is promised
//!
//! A read is linearizable. A write takes effect once, however often it is resent within the call.
//! After [`Error::UnknownResult`] it has taken effect once or not at all. Commands work on database 0.
//!
//! A command such as `BLPOP`, `BLMOVE` or `XREAD BLOCK` waits for as long as its arguments say, and
//! then returns [`Value::Null`]. It writes nothing to the log while it waits, and no server keeps a
//! thread for it. It goes on waiting through elections and moves of slots, and fails only if the store
//! stays unavailable for longer than any command would wait.
//!
//! What `pop` or a blocking pop (`BLPOP`, `BZPOPMIN` and their like) takes stays in the store until the
//! caller's process has it and has confirmed that, just before the call returns. Otherwise it returns to
//! its key after ten seconds. So a failed call loses no element. If only the confirmation fails, the
//! call succeeds and the element may be popped a second time. The setting `redeliver-pops none`
//! switches this off.
//!
//! Two cases remain. An element is lost if the program dies after the call has returned: use `BLMOVE`
//! or `XREADGROUP` to keep a job until it is done. And a pop that does not block, such as `LPOP`, may
//! have lost its element if it fails with [`Error::UnknownResult`].

mod clerk;
mod local;
#[cfg(test)]
mod tests;

#[doc(inline)]
pub use oarlock_front_end::command::{Error, FromValue, Value};
