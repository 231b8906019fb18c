//! The coordinators of a job as a worker sees them: it asks the one that leads, and looks for another when that is gone.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::tcp::{EndOptions, Identity, Secret, TcpEnd, try_connect};
use oarlock_rpc::{Completion, End, Method, Service};

use crate::job::coordinator::PARKED_MAX;
use crate::job::message::{Answer, Ask, DESCRIBE, Description, NEXT};

/// The pause before another coordinator is asked, or the same again.
const PAUSE: Duration = Duration::from_millis(20);
/// The workers of a coordinator's process end so long after it.
const HERE_PATIENCE: Duration = Duration::from_secs(30);
/// A coordinator that holds a question back for [`PARKED_MAX`] answers within this time.
const CALL_TIMEOUT: Duration = PARKED_MAX.saturating_mul(3);

/// Why a worker ends before its job.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WorkError {
    /// No coordinator has answered for as long as a worker waits.
    #[error("no coordinator has answered at {addresses} for {waited:.0?}: {reason}")]
    CoordinatorsGone {
        /// Where they were.
        addresses: String,
        /// What came of the last attempt to connect.
        reason: String,
        /// How long.
        waited: Duration,
    },
    /// The job asks for what this process does not do.
    #[error("{0}")]
    Refused(String),
    /// The system has no room for a thread, a socket or a folder.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The ends that lead to them.
pub(in crate::job) struct Coordinators {
    /// With their numbers.
    ends: Vec<(u64, Arc<dyn End>)>,
    addresses: String,
    /// Which of them answered last.
    current: AtomicUsize,
    /// How long none may answer before they count as gone.
    patience: Duration,
}

impl Coordinators {
    /// The coordinator in this process, which `service` answers for, and the others that the description names.
    pub(in crate::job) fn here(
        description: &Description,
        service: Arc<dyn Service>,
        secret: Option<&Secret>,
    ) -> io::Result<Self> {
        let own = description.node_id;
        let mut ends: Vec<(u64, Arc<dyn End>)> = vec![(own, Arc::new(Here(service)))];
        for (node_id, address) in &description.coordinators {
            if *node_id != own {
                ends.push((
                    *node_id,
                    dial(description.cluster_id, own, (*node_id, address), secret)?,
                ));
            }
        }
        let addresses = "this process".to_owned();
        Ok(Self { ends, addresses, current: AtomicUsize::new(0), patience: HERE_PATIENCE })
    }

    /// Those of the job of which some listen at `addresses`. To them this process is `process`.
    pub(in crate::job) fn connect(
        addresses: &[String],
        process: u64,
        secret: Option<&Secret>,
        patience: Duration,
    ) -> Result<(Self, Description), WorkError> {
        let (asked, description) = describe(addresses, secret, patience)?;
        let mut ends: Vec<(u64, Arc<dyn End>)> = Vec::new();
        let lone = vec![(description.node_id, asked)];
        let known =
            if description.coordinators.len() > 1 { &description.coordinators } else { &lone };
        for (node_id, address) in known {
            let end = dial(description.cluster_id, process, (*node_id, address), secret)?;
            ends.push((*node_id, end));
        }
        let addresses = known.iter().map(|(_, address)| address.as_str()).collect::<Vec<_>>();
        let addresses = addresses.join(", ");
        Ok((Self { ends, addresses, current: AtomicUsize::new(0), patience }, description))
    }

    /// The end to the coordinator that answered last.
    pub(in crate::job) fn current(&self) -> Arc<dyn End> {
        Arc::clone(&self.ends[self.current.load(Ordering::Relaxed)].1)
    }

    /// Asks until the coordinator that leads has answered.
    pub(in crate::job) fn ask(&self, ask: &Ask) -> Result<Answer, WorkError> {
        let mut silent_since = Instant::now();
        loop {
            let nth = self.current.load(Ordering::Relaxed);
            let answer = call(&*self.ends[nth].1, NEXT, ask);
            let leader = match answer {
                Some(Answer::NotLeader(leader)) => {
                    silent_since = Instant::now();
                    leader
                }
                Some(answer) => return Ok(answer),
                None => None,
            };
            let waited = silent_since.elapsed();
            if waited > self.patience {
                let (addresses, reason) =
                    (self.addresses.clone(), "the connection is gone".to_owned());
                return Err(WorkError::CoordinatorsGone { addresses, reason, waited });
            }
            let named = self.ends.iter().position(|(node_id, _)| Some(*node_id) == leader);
            let next = named.unwrap_or((nth + 1) % self.ends.len());
            // Another worker of this process may have found the leader meanwhile.
            let _ = self.current.compare_exchange(nth, next, Ordering::Relaxed, Ordering::Relaxed);
            thread::sleep(PAUSE);
        }
    }
}

/// Process `process` dials a coordinator. As a peer, it is missed when its connection ends.
fn dial(
    cluster_id: u64,
    process: u64,
    (node_id, address): (u64, &str),
    secret: Option<&Secret>,
) -> io::Result<Arc<dyn End>> {
    let mut options = EndOptions::peer(address, Identity { cluster_id, node_id: process }, node_id);
    options.secret = secret.cloned();
    options.call_timeout = CALL_TIMEOUT;
    Ok(Arc::new(TcpEnd::connect(options)?))
}

/// Asks whichever coordinator answers first what the job is; returns its address, too.
fn describe(
    addresses: &[String],
    secret: Option<&Secret>,
    patience: Duration,
) -> Result<(String, Description), WorkError> {
    let began = Instant::now();
    let mut ends = Vec::new();
    for address in addresses {
        let mut options = EndOptions::client(address);
        options.secret = secret.cloned();
        options.backoff_max = PAUSE;
        ends.push((options.clone(), TcpEnd::connect(options)?));
    }
    loop {
        for (options, end) in &ends {
            if let Some(description) = call(end, DESCRIBE, &()) {
                return Ok((options.address.clone(), description));
            }
        }
        let waited = began.elapsed();
        if waited > patience {
            let reasons = ends.iter().filter_map(|(options, _)| try_connect(options).err());
            let reason = reasons.map(|reason| reason.to_string()).next().unwrap_or_default();
            let addresses = addresses.join(", ");
            return Err(WorkError::CoordinatorsGone { addresses, reason, waited });
        }
        thread::sleep(PAUSE);
    }
}

fn call<T: Wire>(end: &dyn End, method: Method, args: &impl Wire) -> Option<T> {
    let args = codec::encode(args).expect("plain data can be encoded");
    let answer = end.call(method, args).wait()?;
    let decoded = codec::decode(&answer);
    decoded.map_err(|error| log::warn!(target: "JOB", "an answer cannot be read: {error}")).ok()
}

/// Calls a service in this process.
struct Here(Arc<dyn Service>);

impl End for Here {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        if let Err(error) = self.0.handle_owned(method.name, args, done) {
            log::error!(target: "JOB", "{error}");
        }
    }
}
