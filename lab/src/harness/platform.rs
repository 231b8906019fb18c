//! What a cluster runs on: a network, and stable storage for each server.

use std::path::PathBuf;
use std::time::Duration;

/// Names an end of a platform's network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndId(pub usize);

/// What a new peer starts from. Its persisted state is with the platform.
pub struct Origin<'a> {
    /// The server's position in its cluster.
    pub me: usize,
    /// The server's number in the network.
    pub server: usize,
    /// Counts the starts of the server, from 1.
    pub incarnation: u64,
    /// The ends to all servers of the cluster, its own included.
    pub ends: &'a [EndId],
}

/// Describes the state of the peer at a position of the cluster.
pub type Describe = Box<dyn Fn(usize) -> String + Send + Sync>;

/// The network and the storage of one test. Servers are named by their numbers in the network.
pub trait Platform: Send + Sync + 'static {
    /// The seed of the test's random choices.
    fn seed(&self) -> u64;

    /// Makes an end from the party `from` to the server `to`. It is disabled at first.
    fn make_end(&self, from: usize, to: usize) -> EndId;

    /// Enables or disables an end.
    fn enable(&self, end: EndId, is_enabled: bool);

    /// Disables an end for ever.
    fn delete_end(&self, end: EndId);

    /// Takes a server off the network, and ignores its further writes to its storage.
    fn cut(&self, server: usize);

    /// Whether messages are neither delayed nor lost.
    fn set_reliable(&self, reliable: bool);

    /// Whether a call that reaches no server takes up to 7 s to fail, and not 100 ms.
    fn set_long_delays(&self, long_delays: bool);

    /// Whether two replies in three are late by up to 2.2 s.
    fn set_long_reordering(&self, long_reordering: bool);

    /// The number of requests that a server has got since its start.
    fn rpc_count(&self, server: usize) -> u64;

    /// The number of all calls so far, and the bytes of their messages.
    fn traffic(&self) -> (u64, u64);

    /// The bytes of a server's persisted Raft state, and those of its snapshot.
    fn persisted_bytes(&self, server: usize) -> (u64, u64);

    /// The folder for the picture of a history that is not linearizable.
    fn picture_folder(&self) -> PathBuf;

    /// The test `title` begins, with a cluster of `peers` servers.
    fn begin(&self, title: &str, peers: usize, describe: Describe);

    /// The test has failed, and its servers are about to be crashed.
    fn note_failure(&self) {}

    /// All servers have crashed for the last time. `has_passed` is `false` after a failure.
    fn end(&self, _has_passed: bool) {}

    /// The processor time of the test so far, if the test has its process to itself.
    fn cpu_time(&self) -> Option<Duration> {
        None
    }
}
