//! Rejects the calls of a peer or gateway that may have been delayed in transit for a long time.
//!
//! A call can wait indefinitely in a paused process, in a proxy, or behind a broken link. Its caller gives up
//! meanwhile, and a write that is executed afterwards would overwrite newer ones.
//!
//! The connecting side (*initiator*) sends regular pings, so a healthy connection is never idle. A *silence* is a
//! period of 3 s or more in which the listener has read and handled nothing. After a silence, the listener sends a
//! *challenge*, and answers every call with "no reply" until a ping echoes that challenge. Calls that follow the echo
//! must have been queued after the silence.
//!
//! The connection stays open, so the replies to earlier calls still arrive. The initiator resends a rejected call only
//! if it is an *inquiry* (see `End::start_inquiry`), because such a call is idempotent and harmless when late.

use std::cell::Cell;
use std::time::{Duration, Instant};

use crate::tcp::frame;

/// A connection on which the listener has read and handled nothing for this long is silent.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The number of pings that the initiator sends within [`SILENCE_MAX`].
pub(crate) const PINGS_PER_SILENCE: u32 = 3;

/// The call id of pings and challenges. The ids of calls begin at 1.
pub(crate) const PING_ID: u64 = 0;
/// The method name of a ping.
const PING_METHOD: &str = "Link.Ping";

/// The frame of a ping, which echoes `challenge` unless that is empty.
pub(crate) fn ping(challenge: &[u8]) -> Vec<u8> {
    frame::request(PING_ID, PING_METHOD, challenge).expect("a ping is not too long")
}

/// The frame with which a listener reports that it is still receiving a long request.
pub(crate) fn receipt() -> Vec<u8> {
    frame::reply(PING_ID, &[]).expect("a receipt is not too long")
}

/// Whether a request is a ping.
pub(crate) fn is_ping(call_id: u64, method: &str) -> bool {
    call_id == PING_ID && method == PING_METHOD
}

/// Counts the silences of one accepted connection, on its reader thread.
///
/// The reader thread may make no progress for three local reasons: this process is paused, a handler blocks, or the
/// thread waits for unsent replies to drain. The watch cannot tell these apart. All three delay the following calls, so
/// all three count as silences.
pub(crate) struct SilenceWatch {
    silence_max: Duration,
    /// When the reader last received bytes or took a frame.
    progress_at: Cell<Instant>,
    /// Whether the initiator has sent a ping. Until then, its connection may be idle without being stalled, so no
    /// call is rejected.
    has_pinged: Cell<bool>,
    /// The number of pings received, not counting echoes of challenges.
    regular_pings: Cell<u32>,
    silences: Cell<u64>,
    /// The number of the last silence for which a challenge was sent.
    challenged: Cell<u64>,
    /// The number of the last silence whose challenge was echoed.
    echoed: Cell<u64>,
}

impl SilenceWatch {
    /// Creates a watch that measures the first gap from `now`. That time must be earlier than the listener's answer to
    /// the handshake, because the initiator may send calls as soon as it has the answer.
    pub(crate) fn new(silence_max: Duration, now: Instant) -> Self {
        Self {
            silence_max,
            progress_at: Cell::new(now),
            has_pinged: Cell::new(false),
            regular_pings: Cell::new(0),
            silences: Cell::new(0),
            challenged: Cell::new(0),
            echoed: Cell::new(0),
        }
    }

    /// Notes that the reader has received bytes, or has taken a frame from its buffer.
    pub(crate) fn on_progress(&self, now: Instant) {
        let gap = now.saturating_duration_since(self.progress_at.replace(now));
        if gap >= self.silence_max {
            self.silences.set(self.silences.get() + 1);
        }
    }

    /// Notes a ping with the arguments `echo`.
    pub(crate) fn on_ping(&self, echo: &[u8]) {
        self.has_pinged.set(true);
        self.regular_pings.set(self.regular_pings.get().wrapping_add(u32::from(echo.is_empty())));
        if echo == self.silences.get().to_le_bytes() {
            self.echoed.set(self.silences.get());
        }
    }

    /// Estimates when the initiator queued the bytes that are now arriving, as the time since it connected. The
    /// initiator queues pings at a fixed interval, so the estimate is computed from the number of pings received.
    ///
    /// Pings are queued in order with calls. The estimate therefore does not advance while a long call is arriving.
    pub(crate) fn initiator_time(&self) -> Duration {
        self.silence_max / PINGS_PER_SILENCE * self.regular_pings.get().saturating_sub(1)
    }

    /// Whether the next call may have been queued before the last silence ended.
    pub(crate) fn suspects_calls(&self) -> bool {
        self.has_pinged.get() && self.echoed.get() < self.silences.get()
    }

    /// Returns the challenge frame if one must be sent. That happens once for each silence.
    pub(crate) fn take_challenge(&self) -> Option<Vec<u8>> {
        let silence = self.silences.get();
        let is_due = self.suspects_calls() && self.challenged.replace(silence) < silence;
        is_due.then(|| frame::reply(PING_ID, &silence.to_le_bytes()).expect("a number is short"))
    }
}
