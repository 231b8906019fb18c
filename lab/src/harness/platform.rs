//! What a cluster runs on: a network, and stable storage for each server.

use std::path::PathBuf;
use std::time::Duration;

/// Names an end of a platform's network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndId(pub usize);

/// The identity and the connections of a peer that is being started. The peer's persisted state is
/// not included, because the platform provides it.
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

/// A function that takes a server's index in the cluster, and describes the state of the peer that
/// runs there.
pub type Describe = Box<dyn Fn(usize) -> String + Send + Sync>;

/// The network and the storage of one test. The methods identify a server by its number in the
/// network, which is unique across all clusters of the test.
pub trait Platform: Send + Sync + 'static {
    /// The seed of the test's random choices.
    fn seed(&self) -> u64;

    /// Creates an end from the server or clerk `from` to the server `to`. It is disabled at first.
    fn make_end(&self, from: usize, to: usize) -> EndId;

    /// Enables or disables an end.
    fn enable(&self, end: EndId, is_enabled: bool);

    /// Disables an end for ever.
    fn delete_end(&self, end: EndId);

    /// Takes a server off the network, and ignores its further writes to its storage.
    fn cut(&self, server: usize);

    /// Sets whether the network is reliable, which means that it neither delays nor loses messages.
    fn set_reliable(&self, reliable: bool);

    /// With long delays, a call to an unreachable server takes up to 7 s to fail. Otherwise it
    /// takes up to 100 ms.
    fn set_long_delays(&self, long_delays: bool);

    /// With long reordering, two out of three replies are delayed by up to 2.2 s.
    fn set_long_reordering(&self, long_reordering: bool);

    /// The number of requests that a server has got since its start.
    fn rpc_count(&self, server: usize) -> u64;

    /// The number of all calls so far, and the bytes of their messages.
    fn traffic(&self) -> (u64, u64);

    /// The bytes of a server's persisted Raft state, and those of its snapshot.
    fn persisted_bytes(&self, server: usize) -> (u64, u64);

    /// The folder for the visualization of a history that is not linearizable.
    fn picture_folder(&self) -> PathBuf;

    /// Called when the test `title` begins, with a cluster of `peers` servers.
    fn begin(&self, title: &str, peers: usize, describe: Describe);

    /// Called when the test has failed, before its servers are crashed.
    fn note_failure(&self) {}

    /// Called at the end of the test, after all servers have been crashed. `has_passed` is `false`
    /// after a failure.
    fn end(&self, _has_passed: bool) {}

    /// The processor time of the test so far, if the test has its process to itself.
    fn cpu_time(&self) -> Option<Duration> {
        None
    }
}
