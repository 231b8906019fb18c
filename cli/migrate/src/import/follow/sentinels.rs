//! Detects that the source's Sentinels have failed over to another master.
//!
//! After a failover, the old master does not know that it was replaced, and keeps accepting writes for ten seconds or
//! more. But every two seconds, each Sentinel publishes a hello message on the old master, which names the server that
//! the Sentinel considers the master (its *view*). The import receives those messages in the replication stream.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use oarlock_keyspace::Bytes;

const CHANNEL: &[u8] = b"__sentinel__:hello";

/// If no Sentinel's hello message arrives for this long, the source is cut off from its Sentinels, and they may have
/// replaced it by another master.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Each Sentinel publishes once within this time.
const HELLO_INTERVAL_MAX: Duration = Duration::from_millis(2500);

/// The time within which Sentinels turn a former master into a replica, if they can reach it. They read its role every
/// 10 s, and then wait 8 s.
const DEMOTION_TIME_MAX: Duration = Duration::from_secs(20);

/// What the Sentinels have published at the followed server.
#[derive(Default)]
pub(super) struct Sentinels {
    /// The master against which later hello messages are compared to detect a failover. It comes from the first message
    /// that was received, or from a later one with a higher epoch that names the `followed` server.
    first: Option<View>,
    /// The address of the server that the import follows, if the import got it from a Sentinel. That server's
    /// replication backlog may still contain older hello messages, which name a previous master.
    followed: Option<String>,
    /// The address at which the import first reached the server, and when.
    reached: Option<(SocketAddr, Instant)>,
    /// When the first hello message was received, if it named a master address other than the one that the import
    /// connected to. That may just be a second address of the same server, or a failover may already have happened.
    doubted_at: Option<Instant>,
    pub(super) heard_at: Option<Instant>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct View {
    /// The Sentinels' name for the master.
    pub(super) name: String,
    pub(super) master: String,
    /// The master's configuration epoch, which increases with each failover.
    epoch: u64,
}

impl View {
    /// A message has the Sentinel's host, port, id and epoch, and then the master's name, host, port and epoch.
    fn from_words(words: &[Bytes]) -> Option<Self> {
        let [command, channel, message] = words else { return None };
        if **channel != *CHANNEL || !command.eq_ignore_ascii_case(b"publish") {
            return None;
        }
        let fields: Vec<_> = str::from_utf8(message).ok()?.split(',').collect();
        let [_, _, _, _, name, host, port, epoch] = fields[..] else { return None };
        let [name, host, port] = [name, host, port].map(|text| text.escape_debug().to_string());
        Some(Self { name, master: format!("{host}:{port}"), epoch: epoch.parse().ok()? })
    }
}

impl Sentinels {
    /// Handles a command of the stream. If it is a hello message that announces a new master, returns its view.
    pub(super) fn hear(&mut self, words: &[Bytes]) -> Option<View> {
        let view = View::from_words(words)?;
        self.note_message(Instant::now());

        let is_reached = |(addr, _): (SocketAddr, _)| {
            format!("{}:{}", addr.ip().to_canonical(), addr.port()) == view.master
        };
        if self.first.is_none() && self.followed.is_none() && !self.reached.is_some_and(is_reached)
        {
            self.doubted_at = self.heard_at;
        }

        let first = self.first.get_or_insert_with(|| view.clone());
        if self.followed.as_ref() == Some(&view.master) && view.epoch > first.epoch {
            first.clone_from(&view);
        }
        (view.name == first.name && view.epoch > first.epoch && view.master != first.master)
            .then_some(view)
    }

    /// Records a hello message.
    ///
    /// This may restart the wait that rules out a failover from before the import began. That wait relies on the
    /// Sentinels turning a former master into a replica, which they cannot do while they cannot reach it. So an
    /// unfinished wait starts again after a gap in their messages.
    fn note_message(&mut self, now: Instant) {
        let was_silent = self.heard_at.is_some_and(|at| now > at + 2 * HELLO_INTERVAL_MAX);
        if was_silent && !self.is_earlier_failover_ruled_out(now) {
            self.doubted_at = self.doubted_at.and(Some(now));
        }
        self.heard_at = Some(now);
    }

    /// Notes that the import has connected to the server at `addr`.
    pub(super) fn note_connection(&mut self, addr: SocketAddr) {
        self.reached.get_or_insert((addr, Instant::now()));
    }

    /// Whether a failover that happened before the import began would have been detected by `now`.
    pub(super) fn is_earlier_failover_ruled_out(&self, now: Instant) -> bool {
        match self.doubted_at {
            // Sentinels that have lost the server cannot demote it.
            Some(at) => self.heard_at >= Some(at + DEMOTION_TIME_MAX),
            None => self.reached.is_some_and(|(_, at)| now >= at + HELLO_INTERVAL_MAX),
        }
    }

    /// Records that a Sentinel has named `addr` as the master, and that the import now follows that server. The cutover
    /// still waits for a hello message.
    pub(super) fn turn_to(&mut self, addr: &str) {
        self.first = None;
        self.followed = Some(addr.replace(['[', ']'], ""));
    }

    /// The Sentinels' name for the master, if there are any.
    pub(super) fn name(&self) -> Option<&str> {
        self.first.as_ref().map(|view| &*view.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hear(sentinels: &mut Sentinels, view: &str) -> Option<String> {
        let message = format!("10.0.0.5,26379,id,9,{view}");
        let words = ["PUBLISH", "__sentinel__:hello", &message].map(Bytes::from);
        sentinels.hear(&words).map(|view| view.master)
    }

    #[test]
    fn a_first_view_with_another_master_is_trusted_only_after_the_demotion_time() {
        for (view, is_trusted) in [("shop,10.0.0.1,6379,1", true), ("shop,10.0.0.2,6379,1", false)]
        {
            let mut sentinels = Sentinels::default();
            let began = Instant::now();
            sentinels.note_connection("[::ffff:10.0.0.1]:6379".parse().unwrap());
            assert!(!sentinels.is_earlier_failover_ruled_out(began));

            assert_eq!(hear(&mut sentinels, view), None);
            let later = Instant::now() + DEMOTION_TIME_MAX;
            assert_eq!(sentinels.is_earlier_failover_ruled_out(later), is_trusted, "{view}");
            sentinels.heard_at = Some(later);
            assert!(sentinels.is_earlier_failover_ruled_out(later), "{view}");
        }
    }

    #[test]
    fn sentinel_silence_delays_ruling_out_a_failover_but_never_reverses_it() {
        let mut sentinels = Sentinels::default();
        hear(&mut sentinels, "shop,10.0.0.2,6379,1");
        let began = Instant::now();
        for second in (30..=50).step_by(2).chain([600]) {
            let now = began + Duration::from_secs(second);
            sentinels.note_message(now);
            assert_eq!(sentinels.is_earlier_failover_ruled_out(now), second >= 50, "at {second} s");
        }
    }

    #[test]
    fn an_old_view_in_the_backlog_of_the_new_master_is_not_a_second_failover() {
        let mut sentinels = Sentinels::default();
        sentinels.turn_to("[::2]:6379");
        assert_eq!(hear(&mut sentinels, "shop,::1,6379,3"), None);
        assert_eq!(hear(&mut sentinels, "shop,::2,6379,4"), None);
        assert_eq!(hear(&mut sentinels, "shop,::1,6379,5").as_deref(), Some("::1:6379"));
    }

    #[test]
    fn only_a_later_view_with_another_master_is_a_failover() {
        let mut sentinels = Sentinels::default();
        let mut hear = |view| hear(&mut sentinels, view);
        for harmless in
            ["shop,10.0.0.1,6379,3", "shop,10.0.0.2,6379,2", "other,10.0.0.2,6379,4", "shop"]
        {
            assert_eq!(hear(harmless), None, "{harmless}");
        }
        assert_eq!(hear("shop,10.0.0.2,6379,4").as_deref(), Some("10.0.0.2:6379"));
    }
}
