//! The worker's only RPC: the worker reports which task it has finished, and gets its next task.
//!
//! Each call uses a new connection. Each side marks the end of its message by shutting down its
//! writing half of the connection.

use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

use oarlock_lab::{decode, encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// A task. The map tasks are numbered from 0, and the reduce tasks follow them.
#[derive(Serialize, Deserialize)]
pub(super) struct Task {
    pub(super) number: usize,
    pub(super) work: Work,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Work {
    Map { file: String, n_reduce: usize },
    Reduce { partition: usize, n_map: usize },
}

pub(super) fn send(stream: &mut UnixStream, message: &impl Serialize) -> io::Result<()> {
    stream.write_all(&encode(message))?;
    stream.shutdown(Shutdown::Write)
}

/// Fails if the other side has ended without a message.
pub(super) fn receive<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let mut bytes = Vec::new();
    if stream.read_to_end(&mut bytes)? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(decode(&bytes))
}
