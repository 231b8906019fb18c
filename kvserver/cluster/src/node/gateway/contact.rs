//! A gateway's connection to one node, and the result of the last heartbeat (*beat*) on that connection.

use std::io;
use std::sync::Arc;

use oarlock_kvserver::NodeMistake;
use oarlock_kvserver::heartbeat::Heartbeat;
use oarlock_rpc::tcp::{Credentials, EndOptions, Identity, TcpEnd, TlsConnector};
use oarlock_rpc::{Completion, End, codec};
use parking_lot::Mutex;

use super::messages::{BEAT, Report};

/// The maximum size of one reply is the gateway's memory limit divided by this number. The result equals the gateway's
/// memory budget for all of its clients together.
///
/// A reply is in memory three times: as received, as decoded, and as the output for its client.
const REPLY_MEMORY_DIVISOR: u64 = 4;

/// The credentials and TLS settings with which a gateway connects to the nodes.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct NodeAccess {
    /// The gateway's user and its password.
    pub credentials: Option<Credentials>,
    /// If set, the connections use TLS.
    pub tls: Option<Arc<dyn TlsConnector>>,
}

/// Whether a node serves this gateway, according to the last heartbeat.
#[derive(Clone, Debug, Default)]
pub(super) enum ServingState {
    /// The node is down, is starting, or runs a release that does not support gateways.
    #[default]
    NoReport,
    Serves(Arc<Report>),
    /// The node has denied the heartbeat, for this reason.
    Refuses(String),
}

pub(super) struct Contact {
    /// The node's addresses, in the order in which they are tried.
    pub(super) addresses: Vec<String>,
    pub(super) end: Arc<TcpEnd>,
    credentials: Option<Credentials>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    serving: ServingState,
    has_been_asked: bool,
    has_open_beat: bool,
    /// Whether the node has reported a `CLIENT KILL` of this gateway that the `NodePoller` has not handled yet.
    is_killed: bool,
}

impl Contact {
    /// Starts connecting to the `addresses`. If `wanted` is given, the handshake accepts only that node.
    pub(super) fn connect(
        addresses: Vec<String>,
        wanted: Option<Identity>,
        access: &NodeAccess,
    ) -> io::Result<Self> {
        let reply_bytes_max = oarlock_raft::memory::limit().bytes / REPLY_MEMORY_DIVISOR;
        let mut options = EndOptions::gateway(&addresses[0], reply_bytes_max);
        options.other_addresses = addresses[1..].to_vec();
        options.credentials.clone_from(&access.credentials);
        options.tls.clone_from(&access.tls);
        let options = wanted.into_iter().fold(options, EndOptions::insist_on);
        let end = Arc::new(TcpEnd::connect(options)?);
        Ok(Self { addresses, end, credentials: access.credentials.clone(), state: Arc::default() })
    }

    /// Whether the gateway's credentials have changed since this connection was created.
    pub(super) fn is_outdated(&self, access: &NodeAccess) -> bool {
        self.credentials != access.credentials
    }

    pub(super) fn serving_state(&self) -> ServingState {
        match self.state.lock().serving.clone() {
            ServingState::Serves(_) if !self.end.is_connected() => ServingState::NoReport,
            serving_state => serving_state,
        }
    }

    /// The node's last report, if it serves the gateway now.
    pub(super) fn report(&self) -> Option<Arc<Report>> {
        if let ServingState::Serves(report) = self.serving_state() { Some(report) } else { None }
    }

    /// Whether the node has reported a `CLIENT KILL` of this gateway since the last call. Clears that flag.
    pub(super) fn take_kill(&self) -> bool {
        std::mem::take(&mut self.state.lock().is_killed)
    }

    pub(super) fn has_open_beat(&self) -> bool {
        self.state.lock().has_open_beat
    }

    /// Whether the transport's failure detector considers the node unresponsive. The detector has no timer of its own
    /// and advances only when it is called, so call this in every heartbeat round.
    pub(super) fn is_silent(&self) -> bool {
        self.end.check_silence(self.has_open_beat()) && !NodeMistake::WaitsForSilentNode.is_made()
    }

    pub(super) fn has_been_asked(&self) -> bool {
        self.state.lock().has_been_asked
    }

    /// Sends a heartbeat with `args`, unless one is outstanding. Its completion wakes the `heartbeat` thread, which
    /// then processes the result at once.
    pub(super) fn ask(&self, args: &[u8], heartbeat: &Arc<Heartbeat>) {
        let mut state = self.state.lock();
        if state.has_open_beat {
            return;
        }
        state.has_open_beat = true;
        state.has_been_asked = true;
        drop(state);

        let shared = Arc::clone(&self.state);
        let heartbeat = Arc::downgrade(heartbeat);
        let done = Completion::with_denial(move |verdict| {
            let report = |bytes: Vec<u8>| codec::decode(&bytes).ok().map(Arc::new);
            let serving_state = match verdict {
                Ok(reply) => {
                    reply.and_then(report).map_or(ServingState::NoReport, ServingState::Serves)
                }
                Err(denial) => ServingState::Refuses(denial.to_string()),
            };
            let mut state = shared.lock();
            state.is_killed |=
                matches!(&serving_state, ServingState::Serves(report) if report.is_killed);
            state.serving = serving_state;
            state.has_open_beat = false;
            drop(state);
            heartbeat.upgrade().iter().for_each(|it| it.hurry());
        });
        self.end.start(BEAT, args.to_vec(), done);
    }
}
