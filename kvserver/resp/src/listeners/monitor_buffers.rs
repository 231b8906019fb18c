//! Collects the output for `MONITOR`: the commands of this node's clients, and the commands that scripts call in the
//! groups that it leads.
//!
//! Each `MONITOR` client has a buffer at every node, which collects lines until they are fetched. The client's
//! own node fetches them from the others by cluster queries. So the other nodes need to know nothing about the client,
//! and simply discard a buffer that is no longer read.

use std::collections::BTreeMap;
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;
use std::time::{Duration, Instant, SystemTime};

use oarlock_keyspace::Bytes;
use parking_lot::Mutex;

/// The buffer of another node's monitor is removed when it has not been read for this long.
const LIFETIME: Duration = Duration::from_secs(5);
/// The size limit of one buffer.
const BUFFER_BYTES_MAX: usize = 4 << 20;
/// A command is truncated when its line reaches about this length.
const LINE_BYTES_MAX: usize = 64 << 10;

/// The buffers of one node, by the ids of their monitors.
#[derive(Default)]
pub(crate) struct MonitorBuffers {
    by_monitor: Mutex<BTreeMap<u64, MonitorBuffer>>,
    /// Lets each command skip the lock while there is no buffer.
    are_open: AtomicBool,
}

struct MonitorBuffer {
    lines: Vec<Bytes>,
    bytes: usize,
    has_overflowed: bool,
    read_at: Instant,
    /// Present if the monitor is a client of this node.
    waker: Option<Waker>,
}

impl MonitorBuffers {
    pub(crate) fn are_open(&self) -> bool {
        self.are_open.load(Ordering::Acquire)
    }

    /// Removes and returns the lines for `monitor`, and creates its buffer if necessary. Returns `None` if the buffer
    /// has overflowed.
    pub(crate) fn read(
        &self,
        monitor: u64,
        waker: Option<Waker>,
        now: Instant,
    ) -> Option<Vec<Bytes>> {
        let mut buffers = self.by_monitor.lock();
        self.are_open.store(true, Ordering::Release);
        let new = MonitorBuffer {
            lines: Vec::new(),
            bytes: 0,
            has_overflowed: false,
            read_at: now,
            waker,
        };
        let buffer = buffers.entry(monitor).or_insert(new);
        buffer.read_at = now;
        buffer.bytes = 0;
        (!buffer.has_overflowed).then(|| mem::take(&mut buffer.lines))
    }

    pub(crate) fn close(&self, monitor: u64) {
        self.by_monitor.lock().remove(&monitor);
    }

    /// Adds the line for a command that a script has called. No shared limit applies, because the calls of one entry
    /// are too few to fill a buffer.
    pub(crate) fn show_call(&self, db: u8, words: &[Bytes]) {
        self.show(&line_of("", words, db, "lua"), usize::MAX, Instant::now());
    }

    /// Adds `line` to every buffer. The buffers share the limit `bytes_max` equally.
    pub(crate) fn show(&self, line: &Bytes, bytes_max: usize, now: Instant) {
        let mut buffers = self.by_monitor.lock();
        buffers.retain(|_, buffer| buffer.waker.is_some() || now < buffer.read_at + LIFETIME);
        self.are_open.store(!buffers.is_empty(), Ordering::Release);

        let bytes_max = BUFFER_BYTES_MAX.min(bytes_max / buffers.len().max(1));
        for buffer in buffers.values_mut() {
            if let Some(waker) = buffer.waker.as_ref().filter(|_| buffer.lines.is_empty()) {
                waker.wake_by_ref();
            }
            buffer.has_overflowed |= buffer.bytes > bytes_max;
            if !buffer.has_overflowed {
                buffer.bytes += size_of::<Bytes>() + line.len();
                buffer.lines.push(line.clone());
            }
        }
    }
}

/// Formats the `MONITOR` line for the command `name` from the client at `addr`, with the current time.
pub(crate) fn line_of(name: &str, words: &[Bytes], db: u8, addr: &str) -> Bytes {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let mut line =
        format!("+{}.{:06} [{db} {addr}]", now.as_secs(), now.subsec_micros()).into_bytes();
    for (nth, word) in words.iter().enumerate() {
        let word: &[u8] = if may_be_secret(name, nth, word) { b"(redacted)" } else { word };
        let room = LINE_BYTES_MAX.saturating_sub(line.len());
        quote(&word[..word.len().min(room)], &mut line);
        if word.len() > room || room == 0 {
            quote(b"(truncated)", &mut line);
            break;
        }
    }
    line.extend(b"\r\n");
    line.into()
}

/// Whether a word could be a password, even in a malformed command. Administrative commands need no check, because
/// `MONITOR` does not show them.
fn may_be_secret(command: &str, nth: usize, word: &[u8]) -> bool {
    match (command, nth) {
        ("hello", 1) => !matches!(word, b"2" | b"3"),
        ("hello", 2) => {
            !word.eq_ignore_ascii_case(b"auth") && !word.eq_ignore_ascii_case(b"setname")
        }
        ("auth" | "hello", 1..) => true,
        _ => false,
    }
}

fn quote(word: &[u8], line: &mut Vec<u8>) {
    line.extend(b" \"");
    for byte in word {
        match byte {
            b'\'' => line.push(*byte),
            b'\x07' => line.extend(b"\\a"),
            b'\x08' => line.extend(b"\\b"),
            _ => line.extend(byte.escape_ascii()),
        }
    }
    line.push(b'"');
}
