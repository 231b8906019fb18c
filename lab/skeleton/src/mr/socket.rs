//! Calls from a worker to the coordinator, over a Unix socket. This file is complete.

use std::io::{self, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::thread;

use oarlock_lab::{decode, encode};

use super::messages::{Reply, Request};

/// Answers requests at `socket` until the process ends, each on a thread of its own. Returns at
/// once.
pub fn serve(socket: &Path, answer: impl Fn(Request) -> Reply + Send + Sync + 'static) {
    let listener = UnixListener::bind(socket).expect("the coordinator can listen");
    let answer = Arc::new(answer);
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let answer = Arc::clone(&answer);
            // An error means that the worker has died.
            thread::spawn(move || -> io::Result<()> {
                let request = decode(&receive(&mut stream)?);
                send(&mut stream, &encode(&answer(request)))
            });
        }
    });
}

/// Sends a request, and waits for the reply. `None` if the coordinator is gone.
pub fn call(socket: &Path, request: &Request) -> Option<Reply> {
    let mut stream = UnixStream::connect(socket).ok()?;
    send(&mut stream, &encode(request)).ok()?;
    Some(decode(&receive(&mut stream).ok()?))
}

/// A message is its length and its bytes, so that the receiver notices if it was cut short.
fn send(stream: &mut UnixStream, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(&bytes.len().to_le_bytes())?;
    stream.write_all(bytes)
}

fn receive(stream: &mut UnixStream) -> io::Result<Vec<u8>> {
    let mut length = [0; size_of::<usize>()];
    stream.read_exact(&mut length)?;
    let mut bytes = vec![0; usize::from_le_bytes(length)];
    stream.read_exact(&mut bytes)?;
    Ok(bytes)
}
