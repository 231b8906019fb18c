//! Time-outs and limits, with their units and why they have their defaults.

use std::ops::RangeInclusive;
use std::time::Duration;

/// What a peer is tuned by. All peers of one cluster should use the same.
#[expect(clippy::struct_excessive_bools, reason = "independent switches, not a state")]
#[derive(Clone, Debug)]
pub struct Options {
    /// How often a leader speaks to a follower it has nothing to tell.
    /// Default: 50 ms.
    pub heartbeat_interval: Duration,
    /// A follower that hears nothing campaigns after a random time from this range (section 5.2).
    /// Its lower end is also how long a peer that heard from a leader refuses to vote, and its upper
    /// end how long a leader goes on without hearing from a majority.
    /// Default: 250 to 500 ms.
    pub election_timeout: RangeInclusive<Duration>,
    /// Whether a peer that has just started waits for no more than a fifth to three tenths of that, and a heartbeat
    /// at least, as long as it hears of no leader and no candidate: all others may have just started, too.
    /// Default: true.
    pub quick_first_election: bool,
    /// Where the random election time-outs come from; 0 takes a seed from the system.
    pub seed: u64,
    /// Whether a new leader appends an entry of its own at once (section 8). Linearizable reads
    /// need one; the labs' interface, whose indexes the tests count, must not have it.
    /// Default: true.
    pub no_op_on_election: bool,
    /// Whether a peer with an empty log may found a cluster with others. Where the cluster is known to be founded already,
    /// one that has lost its directory should wait for a leader.
    /// Default: true.
    pub may_found: bool,
    /// Without effect: a leader asks a majority whether it still leads before it serves a read, whatever the clocks. Kept for
    /// programs that set it.
    pub lease_reads: Option<LeaseReads>,
    /// How long a leader lets every command, and every read, wait for others to go with. It makes
    /// each take that much longer, and many cheaper: fewer messages, syncs and wake-ups. Without
    /// it, a command waits only for callers that shared the last write with it.
    /// Default: none.
    pub linger: Duration,
    /// How long the news of a commit waits for entries to travel with. Commands that follow each other within this time cost
    /// one message to each follower, not two; followers apply the last of them that much later. Default: 5 ms.
    pub commit_news_delay: Duration,
    /// Without effect: a leader sends entries to all followers at once. Kept for programs that set it.
    pub quickest_first: bool,
    /// The most payload bytes in one `AppendEntries`, unless its first entry alone is larger.
    /// Default: 1 MiB.
    pub append_bytes_max: usize,
    /// The most entries in one `AppendEntries`.
    /// Default: 1024.
    pub append_entries_max: usize,
    /// The most payload bytes in an `AppendEntries` to a follower that may not be there, or whose
    /// log may not match.
    /// Default: 16 KiB.
    pub probe_bytes_max: usize,
    /// The most `AppendEntries` with entries on their way to one follower: enough for one after each
    /// write to a quick disk over a long way, or commands would wait for the answers to others.
    /// Default: 1024.
    pub in_flight_max: usize,
    /// With more payload bytes than these on their way to one follower, the next wait for an answer.
    /// Default: 8 MiB.
    pub in_flight_bytes_max: usize,
    /// The size of the pieces a snapshot is sent in, in bytes.
    /// Default: 512 KiB.
    pub snapshot_chunk_bytes: usize,
    /// The largest command, in bytes. The limit of its type counts as well: [`Wire::MAX_BYTES`](oarlock_rpc::codec::Wire::MAX_BYTES),
    /// 1 MiB unless that says more.
    /// Default: 8 MiB.
    pub command_bytes_max: usize,
    /// The most payload bytes a leader holds that are not applied, because the others are slow, or its state machine is;
    /// beyond it, proposals are refused.
    /// Default: 256 MiB.
    pub unapplied_bytes_max: u64,
}

/// Without effect, like [`Options::lease_reads`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseReads {
    /// Without effect.
    pub drift_ppm_max: u32,
}

impl Default for LeaseReads {
    /// One per cent.
    fn default() -> Self {
        Self { drift_ppm_max: 10_000 }
    }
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
            lease_reads: None,
            linger: Duration::ZERO,
            commit_news_delay: Duration::from_millis(5),
            quickest_first: true,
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
    /// The labs' pace: at most ten heartbeats a second, a new leader well within five seconds, every
    /// election after the same time-outs, and no entries but the tests' own. Commands linger for a
    /// millisecond: the labs' clients call one upon the other over a network that takes no time, and would
    /// otherwise keep every core of the machine busy, where suites are to run side by side.
    pub fn lab() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_millis(350)..=Duration::from_millis(700),
            quick_first_election: false,
            no_op_on_election: false,
            linger: Duration::from_millis(1),
            // The labs count messages, and on a busy machine a test waits for a processor between two commands.
            commit_news_delay: Duration::from_millis(15),
            ..Self::default()
        }
    }

    /// These options, whose messages are no longer than the network takes.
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
        assert!(self.append_entries_max > 0, "a message of nothing");
        assert!(self.in_flight_max > 0 && self.in_flight_bytes_max > 0, "a window of nothing");
        assert!(
            self.command_bytes_max <= crate::message::COMMAND_BYTES_MAX,
            "command_bytes_max {} is more than a message holds",
            self.command_bytes_max
        );
    }
}
