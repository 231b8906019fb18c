//! Exchanges reports with other nodes, at their peer addresses.
//!
//! An empty node has no identity yet, so the asking node dials as a client. The handshake checks the
//! nodes' secret all the same.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use oarlock_rpc::tcp::{EndOptions, Secret, TcpEnd, try_connect};
use oarlock_rpc::{End as _, Method, ReplySlot, Service, UnknownMethod};
use parking_lot::Mutex;

use super::list::Flags;
use super::report::{Answers, Report, peer_of};

/// Takes the caller's [`Report`], and replies with the receiver's.
const MEET: Method = Method::urgent("Discovery.Meet");

/// How long connecting, the handshake and the call may take, each.
const TIMEOUT: Duration = Duration::from_secs(1);
/// For how long a node that has called is asked in return.
const CALLER_KEPT: Duration = Duration::from_secs(3);
/// Limits on what callers can make a node hold.
const CALLERS_MAX: usize = 64;
const REPORT_BYTES_MAX: usize = 1 << 20;

/// Answers other nodes with this node's latest report.
pub(super) struct Desk {
    report: Mutex<Report>,
    /// The peer addresses of recent callers that may be missing from this node's list.
    callers: Mutex<BTreeMap<String, Instant>>,
}

impl Desk {
    pub(super) fn new(report: Report) -> Arc<Self> {
        Arc::new(Self { report: Mutex::new(report), callers: Mutex::default() })
    }

    pub(super) fn report(&self) -> Report {
        self.report.lock().clone()
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Report)) {
        change(&mut self.report.lock());
    }

    /// Looks the list up for this node's report. Returns the error if that fails.
    pub(super) fn refresh_list(&self, flags: &Flags) -> Option<String> {
        let listing = flags.look_up();
        let mut report = self.report.lock();
        report.listed = listing.as_ref().ok().map(|listing| listing.addresses.clone());
        report.expect = listing.as_ref().map_or(report.expect, |listing| listing.expect);
        listing.err().map(|error| format!("{error:#}"))
    }

    pub(super) fn callers(&self) -> BTreeSet<String> {
        let mut callers = self.callers.lock();
        callers.retain(|_, called_at| called_at.elapsed() < CALLER_KEPT);
        callers.keys().cloned().collect()
    }

    /// An empty node cares for any caller that has a cluster. A member cares for those of its own.
    fn note(&self, own: &Report, caller: &Report) {
        let matters = match own.standing.place {
            None => caller.standing.place.is_some(),
            Some(place) => caller.standing.cluster() == Some(place.cluster),
        };
        let mut callers = self.callers.lock();
        if matters && callers.len() < CALLERS_MAX {
            callers.insert(peer_of(&caller.address).to_owned(), Instant::now());
        }
    }
}

impl Service for Desk {
    fn handle(&self, method: &str, args: &[u8], reply: ReplySlot) -> Result<(), UnknownMethod> {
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

/// The asking side. It keeps a connection to each address that answered in the last round.
pub(super) struct Survey {
    secret: Option<Secret>,
    ends: BTreeMap<String, TcpEnd>,
    /// Why each other address of the last round did not answer.
    pub(super) failures: BTreeMap<String, String>,
}

impl Survey {
    pub(super) fn new(secret: Option<Secret>) -> Self {
        Self { secret, ends: BTreeMap::new(), failures: BTreeMap::new() }
    }

    /// Tells `own` to all `addresses` at once, and returns the answers, with `own` among them.
    pub(super) fn round(&mut self, own: &Report, mut addresses: BTreeSet<String>) -> Answers {
        let own_address = peer_of(&own.address);
        addresses.remove(own_address);
        let mut ends = std::mem::take(&mut self.ends);
        let secret = &self.secret;

        let outcomes: Vec<_> = thread::scope(|scope| {
            let spawn = |address: &String| {
                let end = ends.remove(address);
                let mut options = EndOptions::client(address);
                options.secret.clone_from(secret);
                let builder = thread::Builder::new().name("discovery-call".to_owned());
                builder.spawn_scoped(scope, move || meet(own, end, options))
            };
            let threads: Vec<_> = addresses.iter().map(spawn).collect();
            let join = |thread: std::io::Result<thread::ScopedJoinHandle<'_, _>>| {
                thread.map_err(|error| error.to_string())?.join().expect("a call does not panic")
            };
            threads.into_iter().map(join).collect()
        });

        self.failures.clear();
        let mut answers = Answers::from([(own_address.to_owned(), own.clone())]);
        for (address, outcome) in addresses.into_iter().zip(outcomes) {
            match outcome {
                Ok((end, report)) => {
                    self.ends.insert(address.clone(), end);
                    answers.insert(address, report);
                }
                Err(why) => _ = self.failures.insert(address, why),
            }
        }
        answers
    }
}

/// Exchanges reports over `end`, or over a new connection.
fn meet(
    own: &Report,
    end: Option<TcpEnd>,
    mut options: EndOptions,
) -> Result<(TcpEnd, Report), String> {
    options.connect_timeout = TIMEOUT;
    options.handshake_timeout = TIMEOUT;
    options.call_timeout = TIMEOUT;

    let end = if let Some(end) = end.filter(TcpEnd::is_connected) {
        end
    } else {
        // An end does not say why it cannot connect.
        try_connect(&options).map_err(|error| error.to_string())?;
        TcpEnd::connect(options).map_err(|error| error.to_string())?
    };

    let question = serde_json::to_vec(own).map_err(|error| error.to_string())?;
    let report = end.call(MEET, question).wait().and_then(|bytes| decode(&bytes));
    Ok((end, report.ok_or("it has not answered; is this the peer address of a node?")?))
}
