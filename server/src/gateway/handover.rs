//! The handover: a running gateway (the *predecessor*) passes its listening sockets to a new one (the *successor*).
//!
//! Both processes then have the same sockets, and so the same accept queues. No connection is refused or reset, which
//! `SO_REUSEPORT` cannot achieve: there each process has its own queue, and closing a socket resets what is in it.
//!
//! 1. The successor waits until it can serve commands, and then connects to the handover socket.
//! 2. The predecessor sends [`OFFER`] with all its listening sockets (`SCM_RIGHTS`), including the handover socket.
//! 3. The successor starts accepting, and replies with [`SERVING`].
//! 4. The predecessor stops accepting, lets its recent connections finish, and shuts down.
//!
//! If the successor exits before step 3, the predecessor continues as before. The predecessor has no timeout, because
//! a slow successor would then serve alongside it for ever. Gateways of different releases speak this protocol to each
//! other, so its messages must not change.
//!
//! Only the same user may take over. The kernel enforces that through the mode of the handover socket's file, and both
//! sides verify the file's owner and mode.

use std::io::{self, ErrorKind, IoSlice, IoSliceMut, Read as _};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_rpc::tcp::{Accepting, Listener};
use oarlock_shards::node::gateway::RunningGateway;
use parking_lot::Mutex;
use rustix::io::retry_on_intr;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, send, sendmsg,
};
use socket2::Socket;

use crate::handle::Handle;
use crate::unix_socket;

const OFFER: [u8; 8] = *b"sockets\n";
const SERVING: [u8; 8] = *b"serving\n";

/// The most sockets in an offer.
const SOCKETS_MAX: usize = 64;

/// How long a successor waits for the cluster, and then for its predecessor.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How often a successor checks whether it can serve.
const READINESS_INTERVAL: Duration = Duration::from_millis(10);

/// A successor's connection to the gateway that it replaces. Dropping it cancels the handover.
pub(super) struct Predecessor(UnixStream);

impl Predecessor {
    /// Waits until `successor` can serve, and then gets the sockets of the gateway at `path`. Returns `None` at once if
    /// no gateway is running there.
    pub(super) fn connect(
        path: &Path,
        successor: &RunningGateway,
        handle: &Handle,
    ) -> io::Result<Option<(Self, Vec<Socket>)>> {
        if !unix_socket::is_in_use(path)? {
            return Ok(None);
        }
        check_is_private(path)?;
        wait_until_ready(successor, handle)?;

        let connection = match UnixStream::connect(path) {
            // The gateway has exited meanwhile.
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => return Ok(None),
            connected => connected?,
        };
        connection.set_read_timeout(Some(TIMEOUT))?;
        let sockets = receive_offer(&connection).map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => {
                io::Error::other(format!("it has not replied within {TIMEOUT:?}"))
            }
            _ => error,
        })?;
        Ok(Some((Self(connection), sockets)))
    }

    /// Tells the predecessor to stop. Call this once the successor accepts connections.
    pub(super) fn release(self) {
        // This fails only if the predecessor is stopping already.
        _ = send(&self.0, &SERVING, SendFlags::NOSIGNAL);
        log::info!("this gateway has taken over from the previous one");
    }
}

/// Waits until `gateway` reaches a leader of every group, which is the condition of `/readyz`.
fn wait_until_ready(gateway: &RunningGateway, handle: &Handle) -> io::Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    let figures = gateway.watcher();
    loop {
        if handle.stop_requests().recv_timeout(READINESS_INTERVAL).is_ok() {
            return Err(io::Error::other("this gateway was asked to stop"));
        }
        let figures = figures();
        if figures.serving_nodes > 0 && figures.trouble.is_none() {
            return Ok(());
        }
        if Instant::now() >= deadline {
            let why = figures.trouble.as_deref().unwrap_or("no node has replied");
            return Err(io::Error::other(format!(
                "this gateway cannot serve, so the running one continues: {why}"
            )));
        }
    }
}

/// Fails unless the file at `path` belongs to the user of this process, and no other user may connect to it.
fn check_is_private(path: &Path) -> io::Result<()> {
    const GROUP_AND_OTHERS: u32 = 0o077;

    let metadata = path.symlink_metadata()?;
    if metadata.uid() != rustix::process::geteuid().as_raw() {
        return Err(io::Error::other(
            "the handover socket belongs to another user; run both gateways as that user",
        ));
    }
    if metadata.mode() & GROUP_AND_OTHERS != 0 {
        return Err(io::Error::other(
            "other users have access to the handover socket; give it the mode 600",
        ));
    }
    Ok(())
}

fn send_offer(connection: &UnixStream, sockets: &[Socket]) -> io::Result<()> {
    let descriptors: Vec<_> = sockets.iter().map(AsFd::as_fd).collect();
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(SOCKETS_MAX))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !control.push(SendAncillaryMessage::ScmRights(&descriptors)) {
        return Err(io::Error::other("this gateway has too many listening sockets"));
    }
    sendmsg(connection, &[IoSlice::new(&OFFER)], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

fn receive_offer(connection: &UnixStream) -> io::Result<Vec<Socket>> {
    let mut message = [0; OFFER.len()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(SOCKETS_MAX))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    retry_on_intr(|| {
        recvmsg(
            connection,
            &mut [IoSliceMut::new(&mut message)],
            &mut control,
            RecvFlags::CMSG_CLOEXEC,
        )
    })?;
    if message != OFFER {
        return Err(io::Error::other(
            "it has not offered its sockets, probably because another new gateway has just taken over; see its log",
        ));
    }

    let mut sockets = Vec::new();
    for received in control.drain() {
        if let RecvAncillaryMessage::ScmRights(descriptors) = received {
            sockets.extend(descriptors.map(Socket::from));
        }
    }
    Ok(sockets)
}

/// Offers a gateway's sockets to successors, one at a time, until this value is dropped.
pub(super) struct HandoverServer {
    state: Arc<Mutex<State>>,
    _accepting: Accepting,
}

enum State {
    Idle,
    /// The thread waits for this successor's reply.
    Offering(UnixStream),
    HandedOver,
    Closed,
}

impl HandoverServer {
    /// Serves `listener`, whose file is at `path`. Stops the gateway through `handle` once a successor has taken over.
    pub(super) fn start(
        listener: Listener,
        path: PathBuf,
        sockets: Vec<Socket>,
        handle: Handle,
    ) -> io::Result<Self> {
        let state = Arc::new(Mutex::new(State::Idle));
        let shared = Arc::clone(&state);
        let serve = move |connection: Socket, _: Instant| {
            let connection = UnixStream::from(connection);
            match check_is_private(&path).and_then(|()| hand_over(&connection, &sockets, &shared)) {
                Ok(()) => {
                    log::info!("a new gateway has taken over: stopping");
                    handle.stop();
                }
                Err(error) => log::warn!("a handover to a new gateway has failed: {error}"),
            }
        };
        Ok(Self { state, _accepting: listener.accept_with_arrival_time("handover", serve)? })
    }

    /// Stops offering the sockets. Returns whether a successor has taken them over.
    pub(super) fn close(self) -> bool {
        let state = self.state.lock();
        matches!(*state, State::HandedOver)
    }
}

impl Drop for HandoverServer {
    fn drop(&mut self) {
        let state = std::mem::replace(&mut *self.state.lock(), State::Closed);
        if let State::Offering(successor) = state {
            // This ends the thread's wait. It fails only if the successor has disconnected, which ends the wait too.
            _ = successor.shutdown(Shutdown::Both);
        }
    }
}

/// Offers `sockets` to a successor, and waits until it serves them.
fn hand_over(
    mut successor: &UnixStream,
    sockets: &[Socket],
    state: &Mutex<State>,
) -> io::Result<()> {
    let duplicate = successor.try_clone()?;
    match &mut *state.lock() {
        state @ State::Idle => *state = State::Offering(duplicate),
        _ => return Err(io::Error::other("this gateway is stopping")),
    }

    let mut reply = [0; SERVING.len()];
    let exchanged = send_offer(successor, sockets).and_then(|()| successor.read_exact(&mut reply));
    let is_serving = exchanged.is_ok() && reply == SERVING;
    if let state @ State::Offering(_) = &mut *state.lock() {
        *state = if is_serving { State::HandedOver } else { State::Idle };
    }

    match exchanged {
        Err(error) if error.kind() != ErrorKind::UnexpectedEof => Err(error),
        _ if is_serving => Ok(()),
        _ => Err(io::Error::other("it has not begun to serve")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_successor_that_gets_no_offer_is_told_the_likely_cause() {
        let (successor, predecessor) = UnixStream::pair().unwrap();
        drop(predecessor);
        let error = receive_offer(&successor).unwrap_err().to_string();
        assert!(error.contains("another new gateway"), "{error}");
    }
}
