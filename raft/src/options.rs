//! Timeouts and limits, with their units and defaults.

use std::ops::RangeInclusive;
use std::time::Duration;

/// The settings of a peer. All peers of a cluster should use the same.
#[derive(Clone, Debug)]
pub struct Options {
    /// How often a leader sends a heartbeat to a follower when it has no entries to send.
    /// Default: 50 ms.
    pub heartbeat_interval: Duration,
    /// A follower that hears from no leader campaigns after a random time from this range (section
    /// 5.2).
    ///
    /// The minimum of the range is also how long a peer refuses to vote after it has heard from a
    /// leader. The maximum is also how long a leader waits to hear from a majority before it steps
    /// down. Default: 250 to 500 ms.
    pub election_timeout: RangeInclusive<Duration>,
    /// Whether a freshly started peer uses a shorter election timeout until it hears from a leader
    /// or a candidate. This speeds up the start of a whole cluster.
    ///
    /// The short timeout lies between 20 % of the lower end and 30 % of the upper end of
    /// `election_timeout`, and is at least one heartbeat interval.
    /// Default: true.
    pub quick_first_election: bool,
    /// The seed of the random election timeouts; 0 takes a seed from the operating system.
    pub seed: u64,
    /// Whether a new leader appends a no-op entry at once (section 8). Linearizable reads need that
    /// entry. The labs turn it off, because their tests expect each command at a particular index.
    /// Default: true.
    pub no_op_on_election: bool,
    /// Whether a peer with an empty log may bootstrap a new cluster with the other voters.
    ///
    /// If it is true, a majority of peers that have lost their data directories bootstrap a second
    /// cluster while the peers with the data are down. If it is false, they wait for a leader. So in
    /// production, set it to true only for the first start. A program that uses `oarlock-node` can
    /// always set it to false, and call `permit_bootstrap` before the first start.
    /// Default: true.
    pub may_found: bool,
    /// How long a leader delays every command and every read, to batch it with later ones. This
    /// adds latency, and saves messages, syncs and wake-ups under load.
    ///
    /// With zero, the leader delays a command only briefly for group commit: it waits until as many
    /// callers have submitted commands as shared the previous log write. Default: zero.
    pub linger: Duration,
    /// How long a leader waits before it sends a new commit index in a message of its own. If new
    /// entries are sent within this time, their `AppendEntries` carries the commit index instead.
    ///
    /// When commands follow each other within this time, each costs one message per follower
    /// instead of two. In exchange, followers apply the last command of such a series this much
    /// later. Default: 5 ms.
    pub commit_news_delay: Duration,
    /// The most payload bytes in one `AppendEntries`, unless its first entry alone is larger.
    /// Default: 1 MiB.
    pub append_bytes_max: usize,
    /// The most entries in one `AppendEntries`.
    /// Default: 1024.
    pub append_entries_max: usize,
    /// The most payload bytes in a probe: an `AppendEntries` to a follower that may be down, or
    /// whose log may not match the leader's.
    /// Default: 16 KiB.
    pub probe_bytes_max: usize,
    /// The maximum number of unacknowledged `AppendEntries` messages to one follower, not counting
    /// heartbeats.
    ///
    /// The leader sends about one message per log write, so this limit must exceed the number of
    /// log writes during one round trip. That number is high with a fast disk and a distant
    /// follower. If the limit is too low, commands wait for the replies to earlier messages.
    /// Default: 1024.
    pub in_flight_max: usize,
    /// The most unanswered payload bytes to one follower. Further entries wait for a reply.
    /// Default: 8 MiB.
    pub in_flight_bytes_max: usize,
    /// The size of the chunks in which a snapshot is sent, in bytes.
    /// Default: 512 KiB.
    pub snapshot_chunk_bytes: usize,
    /// The largest command, in bytes. The command type's own limit applies as well:
    /// [`Wire::MAX_BYTES`](oarlock_rpc_core::codec::Wire::MAX_BYTES), which is 1 MiB unless the type
    /// raises it.
    /// Default: 8 MiB.
    pub command_bytes_max: usize,
    /// The maximum payload size of the entries that a leader has appended but not yet applied. Such
    /// entries accumulate when the followers or the state machine are slow. Above this limit, the
    /// leader refuses commands. Default: 256 MiB.
    pub unapplied_bytes_max: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(50),
            election_timeout: Duration::from_millis(250)..=Duration::from_millis(500),
            quick_first_election: true,
            seed: 0,
            no_op_on_election: true,
            may_found: true,
            linger: Duration::ZERO,
            commit_news_delay: Duration::from_millis(5),
            append_bytes_max: 1 << 20,
            append_entries_max: 1024,
            probe_bytes_max: 16 << 10,
            in_flight_max: 1024,
            in_flight_bytes_max: 8 << 20,
            snapshot_chunk_bytes: 512 << 10,
            command_bytes_max: 8 << 20,
            unapplied_bytes_max: 256 << 20,
        }
    }
}

impl Options {
    /// The settings for the labs' tests. The leader sends at most ten heartbeats per second, and a
    /// new leader is elected well within five seconds. The quick first election is off, and so is
    /// the new leader's no-op, so the log holds only the entries that the tests submit.
    ///
    /// Commands are delayed by one millisecond (`linger`). The labs' clients send requests in a
    /// tight loop over a network without latency. Without the delay, they would saturate all CPU
    /// cores when several test suites run in parallel.
    pub fn lab() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_millis(350)..=Duration::from_millis(700),
            quick_first_election: false,
            no_op_on_election: false,
            linger: Duration::from_millis(1),
            // The labs' tests limit the number of messages, so the commit index should travel with
            // the next command. On a busy machine, a test can take a while to submit that command.
            commit_news_delay: Duration::from_millis(15),
            ..Self::default()
        }
    }

    /// Returns these options with all message sizes cut down to what the network accepts.
    pub(crate) fn fitting_messages(mut self) -> Self {
        /// A quarter of the longest message.
        const BYTES_MAX: usize = 16 << 20;
        const ENTRIES_MAX: usize = 1 << 16;
        self.append_bytes_max = self.append_bytes_max.min(BYTES_MAX);
        self.append_entries_max = self.append_entries_max.min(ENTRIES_MAX);
        self.probe_bytes_max = self.probe_bytes_max.min(BYTES_MAX);
        self.snapshot_chunk_bytes = self.snapshot_chunk_bytes.clamp(1, BYTES_MAX);
        self
    }

    /// Panics if the options contradict each other.
    pub(crate) fn check(&self) {
        let shortest = *self.election_timeout.start();
        assert!(
            self.heartbeat_interval < shortest && shortest <= *self.election_timeout.end(),
            "heartbeat_interval {:?} must be below election_timeout {:?}",
            self.heartbeat_interval,
            self.election_timeout
        );
        assert!(self.append_entries_max > 0, "append_entries_max must not be 0");
        assert!(
            self.in_flight_max > 0 && self.in_flight_bytes_max > 0,
            "in_flight_max and in_flight_bytes_max must not be 0"
        );
        assert!(
            self.command_bytes_max <= crate::message::COMMAND_BYTES_MAX,
            "command_bytes_max {} is more than a message holds",
            self.command_bytes_max
        );
    }
}
