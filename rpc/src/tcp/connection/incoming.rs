//! The receiving half of a connection. One read takes in many frames, and each is passed on without
//! copying.
//!
//! The buffer grows with the bytes received, never with the length that a frame claims.

use std::io::{self, ErrorKind, Read};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use oarlock_sync::large_work::{TRANSFER_BYTES_MIN, Transfer};

use crate::SILENT_AFTER;
use crate::tcp::connection::meter::{Charge, MemoryMeter};
use crate::tcp::connection::outgoing::Outgoing;
use crate::tcp::encryption::halves::Opener;
use crate::tcp::encryption::records::CLEAR_LEN_MAX;
use crate::tcp::frame::{self, Frame, FrameError};
use crate::tcp::socket;

/// The initial size of the buffer: two of the longest encrypted records.
const BUFFER_LEN: usize = 128 << 10;
/// A buffer that has grown beyond this size is freed once it is empty.
const BUFFER_LEN_KEPT: usize = 1 << 20;
/// Replies to requests that arrive together are held back, and sent in one write. This is the maximum number of frames
/// that are handled before those replies are sent.
const CORKED_MAX: usize = 32;
/// The longest frame, in bytes, that a *guest* may send: a client that must authenticate but has not.
const GUEST_FRAME_LEN_MAX: usize = 64 << 10;
/// An unauthenticated client that sends nothing for this long loses its connection.
const GUEST_SILENCE_MAX: Duration = Duration::from_secs(60);
/// How often progress is reported while a long frame is arriving. It equals Raft's default heartbeat interval, because
/// the reports stand in for the heartbeats that are queued behind that frame.
const TRANSFER_REPORT_INTERVAL: Duration = SILENT_AFTER.checked_div(20).unwrap();

/// The other side of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Remote {
    Server,
    Peer,
    /// A caller that is not a member of the cluster.
    Caller {
        frame_len_max: usize,
    },
    /// A caller that has not authenticated.
    Guest,
}

/// The reason why reading has stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("the other side has closed it")]
    Closed,
    #[error("this side has closed it")]
    ClosedHere,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("a frame of the wrong direction: a request from a server, or a reply from a client")]
    Direction,
    #[error(
        "an encrypted record failed its integrity check: it was changed in transit, or never encrypted"
    )]
    Changed,
    #[error("it has not authenticated, and has been silent for too long or has sent too much")]
    GuestLimit,
    #[error("a frame exceeds the size limit for clients")]
    ClientLimit,
}

/// A connection's incoming bytes, decrypted if the connection is encrypted.
struct Source<'a> {
    stream: WatchedStream<'a>,
    opener: Option<Opener>,
}

impl Read for Source<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        match &mut self.opener {
            Some(opener) => opener.read(&mut self.stream, bytes),
            None => self.stream.read(bytes),
        }
    }
}

/// What a reader reports besides the frames.
pub(crate) struct Observers<'a> {
    /// Called after each read from the socket.
    pub(crate) on_bytes: &'a dyn Fn(),
    /// Reports that a long frame is still arriving. It is called once per [`TRANSFER_REPORT_INTERVAL`], for as long as
    /// bytes keep arriving and every read ends in the middle of a frame.
    pub(crate) on_transfer: &'a dyn Fn(),
    /// Receives the size changes of the read buffer.
    pub(crate) meter: Option<MemoryMeter>,
}

/// A socket that reports arriving bytes before they are decrypted. Otherwise an encrypted record that arrives slowly
/// would look like a silent connection.
struct WatchedStream<'a> {
    socket: &'a TcpStream,
    observers: &'a Observers<'a>,
    /// The time from which the next progress report is scheduled: the time of the last report or, before the first
    /// report, of the transfer's first read. `None` after a read that ended at a frame boundary, because no transfer is
    /// in progress then.
    transfer_since: Option<Instant>,
}

impl Read for WatchedStream<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let len = self.socket.read(bytes)?;
        if len == 0 {
            return Ok(0);
        }
        (self.observers.on_bytes)();

        let now = Instant::now();
        let since = self.transfer_since.get_or_insert(now);
        if *since + TRANSFER_REPORT_INTERVAL <= now {
            *since = now;
            (self.observers.on_transfer)();
        }
        Ok(len)
    }
}

/// Reads frames from `out`'s connection until it ends, and calls `on_frame` for each. `opener`
/// decrypts an encrypted connection.
///
/// The replies to the frames from one read are sent together. On the server side, reading pauses while too many replies
/// are unsent, so that they cannot accumulate for a client that does not read them. The client side never pauses,
/// because the two sides could deadlock if both did.
pub(crate) fn read_frames(
    out: &Outgoing,
    opener: Option<Opener>,
    remote: Remote,
    observers: &Observers<'_>,
    mut on_frame: impl FnMut(Frame<'_>) -> Result<(), ReadError>,
) -> ReadError {
    let mut incoming = Incoming::new();
    incoming.charge = Charge::new(observers.meter.clone());
    let stream = WatchedStream { socket: out.stream(), observers, transfer_since: None };
    let mut source = Source { stream, opener };
    let is_guest = remote == Remote::Guest;
    if is_guest && let Err(e) = out.stream().set_read_timeout(Some(GUEST_SILENCE_MAX)) {
        return e.into();
    }

    let mut transfer = None;
    loop {
        // Register a large incoming reply as a `Transfer`, which makes memory-intensive commands wait until it has
        // arrived. Requests are not registered, because any client could then delay those commands by announcing a long
        // frame and sending nothing.
        let reply_len = incoming
            .next_len()
            .filter(|len| remote == Remote::Server && *len >= TRANSFER_BYTES_MIN);
        transfer = reply_len.and_then(|len| transfer.or_else(|| Transfer::begin_if_large(len)));

        if incoming.start == incoming.end {
            source.stream.transfer_since = None;
        }
        match incoming.fill(&mut source) {
            Ok(0) => return ReadError::Closed,
            Ok(_) => {}
            Err(e) if is_guest && e.kind() == ErrorKind::WouldBlock => {
                return ReadError::GuestLimit;
            }
            Err(e) if socket::is_transient(&e) => {}
            // Only decryption returns this kind of error.
            Err(e) if e.kind() == ErrorKind::InvalidData => {
                return ReadError::Changed;
            }
            Err(e) => return e.into(),
        }
        loop {
            if is_guest && incoming.next_len().is_some_and(|len| len > GUEST_FRAME_LEN_MAX) {
                return ReadError::GuestLimit;
            }
            if let Remote::Caller { frame_len_max } = remote
                && incoming.next_len() > Some(frame_len_max)
            {
                return ReadError::ClientLimit;
            }
            match handle_batch(&mut incoming, out, &mut on_frame) {
                Ok(true) => transfer = None,
                Ok(false) => break,
                Err(e) => return e,
            }
            if remote != Remote::Server && !out.wait_for_room() {
                return ReadError::ClosedHere;
            }
        }
    }
}

/// Handles up to [`CORKED_MAX`] buffered frames. Returns false if there was none.
fn handle_batch(
    incoming: &mut Incoming,
    out: &Outgoing,
    on_frame: &mut impl FnMut(Frame<'_>) -> Result<(), ReadError>,
) -> Result<bool, ReadError> {
    // The reply to the first frame is sent at once. The replies to later frames are held back by `cork`, and sent
    // together when it is dropped.
    let mut cork = None;
    for handled in 0..CORKED_MAX {
        let Some(frame) = incoming.next()? else { return Ok(handled > 0) };
        if handled > 0 && cork.is_none() {
            cork = out.cork();
        }
        on_frame(frame)?;
        if !out.has_room() {
            break;
        }
    }
    Ok(true)
}

/// The received bytes that are not handled yet.
pub(crate) struct Incoming {
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    /// The amount that this buffer is charged to the server's memory budget. Only a buffer above [`BUFFER_LEN_KEPT`] is
    /// charged, because a smaller one is kept for as long as the connection exists.
    charge: Charge,
}

impl Incoming {
    pub(crate) fn new() -> Self {
        Self { buffer: vec![0; BUFFER_LEN], start: 0, end: 0, charge: Charge::default() }
    }

    /// Reads more bytes, after [`Incoming::next`] has found no complete frame. Returns 0 at the end
    /// of the stream.
    pub(crate) fn fill(&mut self, source: &mut impl Read) -> io::Result<usize> {
        self.make_room();
        let len = source.read(&mut self.buffer[self.end..])?;
        self.end += len;
        Ok(len)
    }

    /// The length that the next frame claims.
    fn next_len(&self) -> Option<usize> {
        frame::frame_len(&self.buffer[self.start..self.end]).ok().flatten()
    }

    /// The next whole frame, if all of it is here.
    pub(crate) fn next(&mut self) -> Result<Option<Frame<'_>>, FrameError> {
        let bytes = &self.buffer[self.start..self.end];
        match frame::frame_len(bytes)? {
            Some(len) if len > bytes.len() => Ok(None),
            Some(len) if len > BUFFER_LEN_KEPT && frame::is_reply(bytes) => {
                self.take_long_reply(len).map(Some)
            }
            Some(len) => {
                self.start += len;
                frame::parse(&self.buffer[self.start - len..self.start]).map(Some)
            }
            None => Ok(None),
        }
    }

    /// Returns the next frame, which is a reply of `len` bytes. The frame takes over the read buffer, and a new read
    /// buffer is allocated. Copying the reply out of the buffer would double its memory use.
    fn take_long_reply(&mut self, len: usize) -> Result<Frame<'static>, FrameError> {
        let frame_end = self.start + len;
        let frame = frame::parse(&self.buffer[self.start..frame_end])?;
        let Frame::Reply { call_id, payload } = frame else { unreachable!("it is a reply") };
        let payload_start = frame_end - payload.len();

        let mut rest = self.buffer[frame_end..self.end].to_vec();
        self.start = 0;
        self.end = rest.len();
        rest.resize(rest.len().max(BUFFER_LEN), 0);

        let mut payload = std::mem::replace(&mut self.buffer, rest);
        payload.truncate(frame_end);
        payload.drain(..payload_start);
        Ok(Frame::LongReply { call_id, payload })
    }

    /// Ensures that the buffer has space for the plaintext of one more encrypted record (`CLEAR_LEN_MAX` bytes) after
    /// the bytes that it already holds.
    fn make_room(&mut self) {
        if self.start == self.end && self.buffer.len() > BUFFER_LEN_KEPT {
            self.buffer = vec![0; BUFFER_LEN];
            self.charge.set(0);
        }

        if self.start == self.end {
            self.start = 0;
            self.end = 0;
        }

        if self.buffer.len() - self.end < CLEAR_LEN_MAX {
            self.buffer.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }

        if self.buffer.len() - self.end < CLEAR_LEN_MAX {
            // Double the buffer, but not beyond what the frame needs, if its length is known.
            let claimed = self.next_len();
            let needed = claimed.map_or(usize::MAX, |len| len.max(self.end) + CLEAR_LEN_MAX);
            let len = needed.min(2 * self.buffer.len());
            self.charge.set(if len > BUFFER_LEN_KEPT { len } else { 0 });
            self.buffer.reserve_exact(len - self.buffer.len());
            self.buffer.resize(len, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(call_id: u64, len: usize) -> Vec<u8> {
        frame::reply(call_id, &vec![call_id as u8; len]).unwrap()
    }

    /// A source that gives at most `step` bytes a read.
    struct Dribble<'a> {
        bytes: &'a [u8],
        step: usize,
    }

    impl Read for Dribble<'_> {
        fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
            let len = self.step.min(into.len()).min(self.bytes.len());
            assert!(len > 0 || self.bytes.is_empty(), "no room to read into");
            into[..len].copy_from_slice(&self.bytes[..len]);
            self.bytes = &self.bytes[len..];
            Ok(len)
        }
    }

    #[test]
    fn frames_come_whole_however_the_bytes_are_cut() {
        let sizes = [0, 10, BUFFER_LEN - 17, BUFFER_LEN - 16, 3, 5 * BUFFER_LEN, 1, 3 << 20, 100];
        let bytes: Vec<u8> = (0..).zip(sizes).flat_map(|(id, len)| reply(id, len)).collect();
        for step in [1, 7, 4096, 100_000, usize::MAX] {
            if step == 1 {
                check_frames(&bytes[..reply(0, 0).len() + reply(1, 10).len()], step, &sizes[..2]);
            } else {
                check_frames(&bytes, step, &sizes);
            }
        }
    }

    fn check_frames(bytes: &[u8], step: usize, sizes: &[usize]) {
        let mut source = Dribble { bytes, step };
        let mut incoming = Incoming::new();
        let mut found = Vec::new();
        loop {
            while let Some(frame) = incoming.next().unwrap() {
                let (call_id, payload) = match frame {
                    Frame::Reply { call_id, payload } if payload.len() < BUFFER_LEN_KEPT => {
                        (call_id, payload.to_vec())
                    }
                    Frame::LongReply { call_id, payload } => (call_id, payload),
                    _ => panic!("no reply, or a long one that would be copied"),
                };
                assert_eq!(call_id, found.len() as u64);
                assert!(payload.iter().all(|&byte| byte == call_id as u8));
                assert!(payload.capacity() <= payload.len() + BUFFER_LEN_KEPT / 2);
                found.push(payload.len());
            }
            if incoming.fill(&mut source).unwrap() == 0 {
                break;
            }
        }
        assert_eq!(found, sizes, "step {step}");
        assert!(incoming.buffer.len() <= BUFFER_LEN_KEPT, "a large buffer was kept");
    }

    #[test]
    fn a_claimed_length_takes_no_memory_before_its_bytes_come() {
        let frame = reply(1, 60 << 20);
        let mut incoming = Incoming::new();
        for (cut, buffer_max) in [(100, BUFFER_LEN), (BUFFER_LEN, 2 * BUFFER_LEN)] {
            incoming.end = 0;
            incoming.fill(&mut Dribble { bytes: &frame[..cut], step: usize::MAX }).unwrap();
            assert!(incoming.next().unwrap().is_none());
            incoming.make_room();
            assert!(incoming.buffer.len() <= buffer_max, "{} bytes", incoming.buffer.len());
        }
    }

    #[test]
    fn an_impossible_length_is_refused_before_there_is_room_for_it() {
        let mut incoming = Incoming::new();
        let bytes = u32::MAX.to_le_bytes();
        incoming.fill(&mut Dribble { bytes: &bytes, step: usize::MAX }).unwrap();
        assert!(incoming.next().is_err());
        assert_eq!(incoming.buffer.len(), BUFFER_LEN);
    }
}
