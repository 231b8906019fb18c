//! Redis commands from a Rust program, without a Redis client.
//!
//! A [`Clerk`](crate::Clerk), a [`LocalClient`](crate::LocalClient) and any [`Store`](crate::resp::Store) have the same
//! two blocking methods. `command` sends a data command (such as `GET` or `HSET`, as opposed to a connection command),
//! and returns its reply as a [`Value`]. `pop` waits for an element of a list.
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
//! let server = KvServer::open(PeerId(1), oarlock_raft::Cluster::of(PeerId(1), [].into()), disk, KvOptions::default())?;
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
//! A command such as `BLPOP`, `BLMOVE` or `XREAD BLOCK` waits until data arrives, or returns [`Value::Null`] when its
//! timeout argument expires. It writes nothing to the log while it waits, and no server keeps a thread for it. It keeps
//! waiting through elections and slot migrations. It fails only if the store stays unavailable for longer than the
//! timeout of a non-blocking command.
//!
//! An element that `pop` or a blocking pop (such as `BLPOP` or `BZPOPMIN`) returns is at first only leased. The store
//! deletes it when the client acknowledges it, which the client does just before the call returns. Without an
//! acknowledgement, the element returns to its key after ten seconds. So a failed call loses no element. If only the
//! acknowledgement fails, the call succeeds and the element may be popped a second time. The setting
//! `redeliver-pops none` turns leases off.
//!
//! An element can still be lost in two cases. First, the program may crash after the call has returned: use `BLMOVE` or
//! `XREADGROUP` to keep a job in the store until it is done. Second, a non-blocking pop such as `LPOP` may have removed
//! an element even though it fails with [`Error::UnknownResult`].

mod clerk;
mod local;
#[cfg(test)]
mod tests;

#[doc(inline)]
pub use oarlock_front_end::command::{Error, FromValue, Value};
