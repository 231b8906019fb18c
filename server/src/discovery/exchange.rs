//! Exchanges reports with other nodes, at their peer addresses.
//!
//! A node with an empty data directory has no cluster id or node id yet, so it cannot connect as a Raft peer. The
//! requesting node therefore always connects as a client. The handshake still checks the nodes' shared secret.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_rpc::tcp::{DialError, EndOptions, Secret, TcpEnd, try_connect};
use oarlock_rpc::{Call, Completion, End as _, Method, Service, UnknownMethod};
use parking_lot::Mutex;

use super::report::{Replies, Report, peer_of};
use crate::config::ListedMembers;
use crate::health::view::Listing;
use oarlock_shards::admin::messages::serves_clients;

/// Takes the caller's [`Report`], and replies with the receiver's.
const MEET: Method = Method::urgent("Discovery.Meet");

/// A round ends after this time at the latest.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest back-off between connection attempts to an unresponsive address.
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// After another node has called, this node polls it in return for this long.
const CALLER_KEPT: Duration = Duration::from_secs(3);
/// These two limits bound the memory that callers can make a node use.
const CALLERS_MAX: usize = 64;
const REPORT_BYTES_MAX: usize = 1 << 20;

/// Answers other nodes with this node's latest report.
pub(super) struct ReportService {
    report: Mutex<Report>,
    /// The peer addresses of recent callers that may be missing from this node's list.
    callers: Mutex<BTreeMap<String, Instant>>,
    /// The listed addresses at which a node of another cluster has answered in the last round.
    strangers: Mutex<BTreeSet<String>>,
}

impl ReportService {
    pub(super) fn new(report: Report) -> Arc<Self> {
        Arc::new(Self {
            report: Mutex::new(report),
            callers: Mutex::default(),
            strangers: Mutex::default(),
        })
    }

    pub(super) fn report(&self) -> Report {
        self.report.lock().clone()
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Report)) {
        change(&mut self.report.lock());
    }

    /// Resolves the member list again, and stores the result in this node's report. Returns the error message if that
    /// fails.
    pub(super) fn refresh_list(&self, members: &ListedMembers) -> Option<String> {
        let listed = members.look_up();
        self.report.lock().listed = listed.as_ref().ok().cloned();
        listed.err().as_ref().map(ToString::to_string)
    }

    pub(super) fn set_strangers(&self, strangers: BTreeSet<String>) {
        *self.strangers.lock() = strangers;
    }

    /// What the node's health needs to know of the list.
    pub(super) fn listing(&self) -> Listing {
        let Report { listed, expect, .. } = self.report();
        Listing { addresses: listed, expect, strangers: self.strangers.lock().clone() }
    }

    pub(super) fn callers(&self) -> BTreeSet<String> {
        let mut callers = self.callers.lock();
        callers.retain(|_, called_at| called_at.elapsed() < CALLER_KEPT);
        callers.keys().cloned().collect()
    }

    /// Remembers the address of `caller`, so that this node polls it in return. `own` is this node's report. While this
    /// node has no identity, it remembers every caller that is a member of some cluster. Once it has one, it remembers
    /// only the callers that belong to its own cluster or want to join it.
    fn note(&self, own: &Report, caller: &Report) {
        let matters = match own.state.identity {
            None => caller.state.identity.is_some(),
            Some(identity) => caller.state.cluster() == Some(identity.cluster),
        };
        let mut callers = self.callers.lock();
        if matters && callers.len() < CALLERS_MAX {
            callers.insert(peer_of(&caller.address).to_owned(), Instant::now());
        }
    }
}

impl Service for ReportService {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if method != MEET.name {
            return Err(UnknownMethod(method.to_owned()));
        }

        let own = self.report();
        if let Some(caller) = decode(args) {
            self.note(&own, &caller);
        }
        reply.complete(serde_json::to_vec(&own).ok());
        Ok(())
    }
}

fn decode(bytes: &[u8]) -> Option<Report> {
    (bytes.len() <= REPORT_BYTES_MAX).then(|| serde_json::from_slice(bytes).ok())?
}

/// The client side of the exchange. It keeps a connection to each address of the last round.
pub(super) struct ReportClient {
    secret: Option<Secret>,
    ends: BTreeMap<String, TcpEnd>,
    /// The addresses that did not answer in the last round.
    pub(super) silent: BTreeSet<String>,
}

impl ReportClient {
    pub(super) fn new(secret: Option<Secret>) -> Self {
        Self { secret, ends: BTreeMap::new(), silent: BTreeSet::new() }
    }

    /// Sends `own` to all `addresses` in parallel, and returns their reports together with `own`.
    pub(super) fn round(&mut self, own: &Report, mut addresses: BTreeSet<String>) -> Replies {
        let own_address = peer_of(&own.address);
        addresses.remove(own_address);
        self.ends.retain(|address, _| addresses.contains(address));
        for address in &addresses {
            // If no thread can be started, the address is silent in this round.
            if !self.ends.contains_key(address)
                && let Ok(end) = TcpEnd::connect(self.options(address))
            {
                self.ends.insert(address.clone(), end);
            }
        }

        let question = serde_json::to_vec(own).expect("a report has plain fields");
        let call = |(address, end): (&String, &TcpEnd)| {
            (address.clone(), end.call(MEET, question.clone()))
        };
        let calls: Vec<_> = self.ends.iter().map(call).collect();
        let answer = |(address, call): (String, Call)| Some((address, decode(&call.wait()?)?));
        let mut replies: Replies = calls.into_iter().filter_map(answer).collect();

        addresses.retain(|address| !replies.contains_key(address));
        self.silent = addresses;
        replies.insert(own_address.to_owned(), own.clone());
        replies
    }

    /// Explains why `address` does not respond. An `End` does not report the reason, so this makes another connection
    /// attempt.
    pub(super) fn diagnose(&self, address: &str) -> String {
        match try_connect(&self.options(address)) {
            Err(error @ (DialError::LookUp(_) | DialError::Connect(_))) => error.to_string(),
            _ if serves_clients(address) => {
                "it is an address for clients; list that node's peer address instead".to_owned()
            }
            Ok(()) => "it is slow, or that is not the peer address of a node".to_owned(),
            Err(error) => error.to_string(),
        }
    }

    fn options(&self, address: &str) -> EndOptions {
        let mut options = EndOptions::client(address);
        options.secret.clone_from(&self.secret);
        options.call_timeout = CALL_TIMEOUT;
        options.backoff_max = BACKOFF_MAX;
        options
    }
}
