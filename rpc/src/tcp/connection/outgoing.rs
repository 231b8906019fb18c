//! The sending half of a connection.
//!
//! Senders append frames to a queue, and one thread at a time writes. The writing thread takes the
//! write buffer out of the shared state, refills it from the queue when it is empty, and writes
//! without the lock. Bytes therefore leave in the order in which they were queued.
//!
//! A sender that finds both the buffer and the queue empty writes to the socket itself, without blocking. Any bytes
//! that the socket does not accept are left to a dedicated *writer thread*, which does block. That thread is started on
//! demand, and exits when it has been idle for a second.

use std::io::{self, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, Weak};
use std::time::Duration;

use oarlock_sync::large_work::{TRANSFER_BYTES_MIN, Transfer};
use oarlock_sync::log_scope;
use oarlock_sync::threads::Thread;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::meter::{Charge, MemoryMeter};
use super::write_buffer::WriteBuffer;
use crate::codec::MAX_BYTES;
use crate::tcp::encryption::halves::Sealer;
use crate::tcp::socket;

/// If more bytes than this are unsent, a sender leaves the writing to the writer thread. Copying that many bytes into
/// the socket would take the sender longer than waking the thread.
const INLINE_LEN_MAX: usize = 128 << 10;
/// The maximum number of writes that a sender makes itself, including those for frames that other threads queue
/// meanwhile.
const SEND_ROUNDS: usize = 4;
/// A server reads no more requests of a connection while this many bytes of replies are unsent, unless it has called
/// [`Outgoing::allow_full_backlog`].
const BACKLOG_LEN_MAX: usize = 4 << 20;

/// The maximum spare capacity that the queue gets when it grows.
const SPARE_LEN_MAX: usize = 1 << 20;

/// The writer thread ends after this long without work.
const WRITER_LINGER: Duration = Duration::from_secs(1);

/// The stack size of the writer thread. The thread runs no request handler, so a small stack suffices. The size matters
/// because a memory `ulimit` also counts the unused part of a stack.
const WRITER_STACK_BYTES: usize = 256 << 10;

/// The sending half of one connection.
pub(crate) struct Outgoing {
    this: Weak<Self>,
    writer_name: String,
    stream: TcpStream,
    unsent_max: usize,
    state: Mutex<State>,
    /// Notified when the writer thread has work, or the connection is closed.
    work: Condvar,
    /// Notified when the backlog is within its limit, or the connection is closed.
    room: Condvar,
}

struct State {
    /// Frames that are not in the buffer yet.
    queue: Vec<u8>,
    /// The bytes being written; `None` while a thread has it.
    buffer: Option<WriteBuffer>,
    /// How many bytes of frames are in the queue and in the buffer.
    unsent: usize,
    /// The memory of the unsent frames, as charged to the server's memory budget. It includes the part of the buffer
    /// that is already sent, because the buffer is freed only as a whole.
    charge: Charge,
    /// The number of unsent bytes that do not count toward `unsent_max`. It is the length of a queued frame that
    /// exceeds `MAX_BYTES`, or else 0. Without this exemption, that one frame could make all later sends fail.
    exempt: usize,
    /// See [`Outgoing::allow_full_backlog`].
    allows_full_backlog: bool,
    /// Set while a very large frame is unsent. It makes memory-intensive commands wait until the frame's memory is
    /// freed (see `oarlock_sync::large_work`).
    transfer: Option<Transfer>,
    /// The most recently started writer thread, which may have exited. It never runs a request handler or a completion,
    /// so any thread may join it without risking a deadlock.
    writer: Option<Thread>,
    /// Whether that thread is still running and will check for work again.
    has_writer: bool,
    closed: bool,
}

impl State {
    /// Whether further frames are refused under the limit `unsent_max`.
    fn is_full(&self, unsent_max: usize) -> bool {
        self.unsent.saturating_sub(self.exempt) >= unsent_max
    }

    /// Whether the server may read more requests.
    fn has_room(&self, unsent_max: usize) -> bool {
        self.unsent <= BACKLOG_LEN_MAX || (self.allows_full_backlog && !self.is_full(unsent_max))
    }
}

impl Outgoing {
    /// The sending half of `stream`. It refuses frames while `unsent_max` bytes are unsent, and
    /// encrypts them if there is a `sealer`.
    pub(crate) fn open(
        stream: TcpStream,
        sealer: Option<Sealer>,
        unsent_max: usize,
        writer_name: String,
    ) -> OpenConnection {
        let state = Mutex::new(State {
            queue: Vec::new(),
            buffer: Some(WriteBuffer::new(sealer)),
            unsent: 0,
            charge: Charge::default(),
            exempt: 0,
            allows_full_backlog: false,
            transfer: None,
            writer: None,
            has_writer: false,
            closed: false,
        });
        OpenConnection(Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            writer_name,
            stream,
            unsent_max,
            state,
            work: Condvar::new(),
            room: Condvar::new(),
        }))
    }

    /// Reports the memory of the frames to `meter`. Nothing may have been sent yet.
    pub(crate) fn set_meter(&self, meter: Option<MemoryMeter>) {
        self.state.lock().charge = Charge::new(meter);
    }

    /// Lets the server read requests beyond [`BACKLOG_LEN_MAX`], until the connection refuses further replies.
    ///
    /// Reading must still pause then. Each refused reply is replaced by a "no reply" frame, which ignores the limit, so
    /// those frames would otherwise accumulate without bound.
    pub(crate) fn allow_full_backlog(&self) {
        self.state.lock().allows_full_backlog = true;
    }

    /// The socket, to read from.
    pub(crate) fn stream(&self) -> &TcpStream {
        &self.stream
    }

    /// Queues a frame and starts sending it, without waiting for the remote. Returns false if too
    /// many bytes are unsent, or the connection is closed.
    pub(crate) fn send(&self, frame: Vec<u8>) -> bool {
        self.send_within(frame, self.unsent_max)
    }

    /// Sends a tiny frame, ignoring the limit of unsent bytes.
    pub(crate) fn send_always(&self, frame: Vec<u8>) {
        self.send_within(frame, usize::MAX);
    }

    fn send_within(&self, frame: Vec<u8>, unsent_max: usize) -> bool {
        let mut state = self.state.lock();
        if state.unsent < self.unsent_max {
            state.exempt = if frame.len() > MAX_BYTES { frame.len() } else { 0 };
        }
        if state.closed || state.is_full(unsent_max) {
            return false;
        }

        let is_idle =
            state.queue.is_empty() && state.buffer.as_ref().is_some_and(WriteBuffer::is_empty);
        state.unsent += frame.len();
        state.charge.add(frame.len());
        if let Some(transfer) = Transfer::begin_if_large(frame.len()) {
            state.transfer = Some(transfer);
        }
        if state.queue.is_empty() && frame.len() > state.queue.capacity() {
            state.queue = frame;
        } else {
            append(&mut state.queue, &frame);
        }

        if is_idle {
            self.send_inline(state);
        }
        true
    }

    /// Holds back all frames until the returned `Cork` is dropped, and then sends them together. Returns `None` if a
    /// write is already under way. The holder of the `Cork` must not wait for this connection to send anything, because
    /// nothing is sent until the drop.
    pub(crate) fn cork(&self) -> Option<Cork<'_>> {
        let buffer = self.state.lock().buffer.take_if(|buffer| buffer.is_empty())?;
        Some(Cork { out: self, buffer: Some(buffer) })
    }

    /// Whether the backlog of unsent bytes is small enough for the server to read more requests.
    pub(crate) fn has_room(&self) -> bool {
        self.state.lock().has_room(self.unsent_max)
    }

    /// Waits until [`Outgoing::has_room`] is true. Returns false if the connection is closed.
    pub(crate) fn wait_for_room(&self) -> bool {
        let mut state = self.state.lock();
        while !state.closed && !state.has_room(self.unsent_max) {
            self.room.wait(&mut state);
        }
        !state.closed
    }

    /// Closes the connection in both directions; wakes its reader and its writer. Idempotent.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        if !std::mem::replace(&mut state.closed, true) {
            let unsent = std::mem::take(&mut state.queue);
            state.transfer = None;
            self.work.notify_all();
            self.room.notify_all();
            drop(state);
            drop(unsent);
            // This fails only if the remote has closed the connection already.
            let _ = self.stream.shutdown(Shutdown::Both);
        }
    }

    /// Writes without blocking, and leaves the rest to the writer thread.
    fn send_inline(&self, mut state: MutexGuard<'_, State>) {
        let Some(mut buffer) = state.buffer.take() else { return };
        let mut outcome = Ok(());
        for _ in 0..SEND_ROUNDS {
            if state.unsent > INLINE_LEN_MAX || !buffer.refill(&mut state.queue) {
                break;
            }
            outcome = self
                .write_once(&mut state, &mut buffer, |bytes| socket::send_now(&self.stream, bytes));
            if outcome.is_err() {
                break;
            }
        }

        let has_unsent = !buffer.is_empty() || !state.queue.is_empty();
        state.buffer = Some(buffer);
        let has_failed = outcome.is_err_and(|e| !socket::is_transient(&e))
            || (has_unsent && self.call_writer(&mut state).is_err());

        drop(state);
        if has_failed {
            self.close();
        }
    }

    /// Wakes the writer thread, or starts one.
    fn call_writer(&self, state: &mut State) -> io::Result<()> {
        if state.has_writer || state.closed {
            self.work.notify_all();
            return Ok(());
        }
        let this = self.this.upgrade().expect("a sender has a reference");
        let body = move || {
            let _close = CloseOnPanic(&this);
            this.write_all();
        };
        let builder = Thread::optional(&self.writer_name).stack_bytes(WRITER_STACK_BYTES);
        let writer = log_scope::within(None, || builder.spawn(body)).inspect_err(|error| {
            log::warn!(target: "NETW", "closed a connection because its writer thread cannot be started: {error}");
        })?;
        state.has_writer = true;
        // Replacing the handle joins the previous writer thread. That cannot deadlock, because that thread no longer
        // needs the lock.
        state.writer = Some(writer);
        Ok(())
    }

    /// Writes from `buffer` once, without the lock.
    fn write_once(
        &self,
        state: &mut MutexGuard<'_, State>,
        buffer: &mut WriteBuffer,
        write: impl FnOnce(&[u8]) -> io::Result<usize>,
    ) -> io::Result<()> {
        state.unsent -= MutexGuard::unlocked(state, || buffer.write_once(write))?;
        if buffer.is_empty() {
            let unsent = state.unsent;
            state.charge.set(unsent);
        }
        if state.has_room(self.unsent_max) {
            self.room.notify_all();
        }
        Ok(())
    }

    /// The writer thread's body: writes what senders have left, until the connection is closed or idle.
    fn write_all(&self) {
        let mut state = self.state.lock();
        while !state.closed {
            let Some(mut buffer) = state.buffer.take() else {
                self.work.wait_for(&mut state, WRITER_LINGER);
                continue;
            };
            let was_sent = buffer.is_empty();
            let has_work = buffer.refill(&mut state.queue);
            if was_sent && state.unsent < TRANSFER_BYTES_MIN {
                state.transfer = None;
            }
            let written = if has_work {
                self.write_once(&mut state, &mut buffer, |bytes| (&self.stream).write(bytes))
            } else {
                Ok(())
            };
            state.buffer = Some(buffer);
            if written.is_err_and(|e| !socket::is_transient(&e)) {
                drop(state);
                return self.close();
            }
            if !has_work
                && self.work.wait_for(&mut state, WRITER_LINGER).timed_out()
                && state.unsent == 0
            {
                state.has_writer = false;
                return;
            }
        }
    }
}

/// Appends a frame with bounded spare capacity. The default growth of `Vec` would double the memory of a queue that
/// holds a long reply.
fn append(queue: &mut Vec<u8>, frame: &[u8]) {
    if frame.len() > queue.capacity() - queue.len() {
        queue.reserve_exact(frame.len() + queue.len().min(SPARE_LEN_MAX));
    }
    queue.extend_from_slice(frame);
}

/// Holds the write buffer without writing, so that the frames queued meanwhile are sent together.
pub(crate) struct Cork<'a> {
    out: &'a Outgoing,
    buffer: Option<WriteBuffer>,
}

impl Drop for Cork<'_> {
    fn drop(&mut self) {
        let mut state = self.out.state.lock();
        state.buffer = self.buffer.take();
        self.out.send_inline(state);
    }
}

/// Closes its connection when it is dropped, and joins the writer thread.
pub(crate) struct OpenConnection(Arc<Outgoing>);

impl std::ops::Deref for OpenConnection {
    type Target = Arc<Outgoing>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.0.close();
        let writer = self.0.state.lock().writer.take();
        drop(writer);
    }
}

struct CloseOnPanic<'a>(&'a Outgoing);

impl Drop for CloseOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.close();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::net::TcpListener;

    use super::*;
    use crate::tcp::connection::incoming::{Observers, ReadError, Remote, read_frames};
    use crate::tcp::encryption::Keys;
    use crate::tcp::encryption::halves::Opener;
    use crate::tcp::frame::{self, Frame};

    const UNSENT_MAX: usize = 1 << 20;

    /// Both ends of a connection. The near end encrypts if there is a `sealer`.
    fn connection_sealed(sealer: Option<Sealer>) -> (OpenConnection, OpenConnection) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (far, _) = listener.accept().unwrap();
        let out = |stream, sealer| Outgoing::open(stream, sealer, UNSENT_MAX, "test-writer".into());
        (out(near, sealer), out(far, None))
    }

    fn connection() -> (OpenConnection, OpenConnection) {
        connection_sealed(None)
    }

    fn send(out: &Outgoing, call_id: u64, len: usize) -> bool {
        out.send(frame::reply(call_id, &vec![call_id as u8; len]).unwrap())
    }

    /// Races senders, the writer thread and corks, with messages of all sizes. Each frame must
    /// arrive whole, and the frames of one sender in order.
    fn frames_arrive_in_order(sealer: Option<Sealer>, opener: Option<Opener>) {
        const SENDERS: u64 = 4;
        const FRAMES: u64 = 2000;
        let (near, far) = connection_sealed(sealer);
        std::thread::scope(|scope| {
            for sender in 0..SENDERS {
                let near = &near;
                scope.spawn(move || {
                    let mut rng = fastrand::Rng::with_seed(sender);
                    for frame in 0..FRAMES {
                        let mut cork = if rng.u8(..) < 20 { near.cork() } else { None };
                        let len = if rng.u8(..) < 10 { 60_000 } else { rng.usize(..500) };
                        let call_id = sender * FRAMES + frame;
                        while !send(near, call_id, len) {
                            // The queue is full, and cannot drain while the cork is held.
                            cork = None;
                            std::thread::yield_now();
                        }
                        drop(cork);
                    }
                });
            }
            let mut next = [0; SENDERS as usize];
            let observers = Observers { on_bytes: &|| {}, on_transfer: &|| {}, meter: None };
            let end = read_frames(&far, opener, Remote::Server, &observers, |frame| {
                let Frame::Reply { call_id, payload } = frame else { panic!("{frame:?}") };
                let sender = (call_id / FRAMES) as usize;
                assert_eq!(call_id % FRAMES, next[sender], "sender {sender}");
                assert!(payload.iter().all(|&byte| byte == call_id as u8));
                next[sender] += 1;
                if next == [FRAMES; SENDERS as usize] {
                    return Err(ReadError::ClosedHere);
                }
                Ok(())
            });
            assert_matches!(end, ReadError::ClosedHere, "{end}");
        });
    }

    #[test]
    fn frames_of_one_sender_arrive_in_order() {
        frames_arrive_in_order(None, None);
    }

    #[test]
    fn encrypted_frames_of_one_sender_arrive_in_order() {
        let (near, far) = Keys::pair();
        frames_arrive_in_order(Some(near.split().0), Some(far.split().1));
    }

    #[test]
    fn no_frame_is_sent_until_the_cork_is_dropped() {
        let (near, far) = connection();
        let cork = near.cork().unwrap();
        assert!(near.cork().is_none(), "there is one buffer");
        for call_id in 0..3 {
            assert!(send(&near, call_id, 10));
        }

        assert_eq!(near.state.lock().unsent, 3 * 27);
        drop(cork);

        // There is no writer thread here. On systems with a non-blocking send, dropping the cork
        // sends.
        if cfg!(target_os = "linux") {
            assert_eq!(near.state.lock().unsent, 0);
            let mut bytes = [0; 3 * 27];
            std::io::Read::read_exact(&mut far.stream(), &mut bytes).unwrap();
            assert_eq!([bytes[9], bytes[27 + 9], bytes[54 + 9]], [0, 1, 2]);
        }
    }

    #[test]
    fn a_short_frame_does_not_double_a_long_queue() {
        let mut queue = vec![0; 8 * SPARE_LEN_MAX];
        append(&mut queue, &[1; 30]);
        assert!(queue.capacity() <= queue.len() + SPARE_LEN_MAX);
    }

    #[test]
    fn a_connection_that_is_full_or_closed_takes_no_frames() {
        let (near, _far) = connection();
        while send(&near, 1, 100_000) {}
        assert!(near.state.lock().unsent < UNSENT_MAX + 200_000);
        near.send_always(frame::no_reply(1));
        near.close();
        assert!(!send(&near, 2, 1));
        assert!(!near.wait_for_room());
    }
}
