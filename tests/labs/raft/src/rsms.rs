//! The system under test for lab 4A of 2025: a counter that is replicated with Oarlock's high-level
//! API, `StateMachine` and `submit`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use oarlock_lab::harness::{Op, Origin, Peer, RsmPeer, Rsms};
use oarlock_raft::{
    EntryId, Options, PeerId, Replicated, ReplicatedOptions, RestoreError, StateMachine,
};
use oarlock_rpc_core::codec::Wire;
use oarlock_rpc_core::{Router, Service};
use serde::{Deserialize, Serialize};

use oarlock_lab_harness::{Boot, Testbed};

/// How long one `submit` waits. This exceeds every time limit of the tests, so that no test passes
/// because a call timed out.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Serialize, Deserialize)]
struct Command(Op);

impl Wire for Command {
    const MAX_BYTES: usize = 16;
}

/// The state machine of server `server`.
struct Counter {
    server: usize,
    /// Shared with the test, which checks the count of each server.
    count: Arc<AtomicU64>,
}

impl StateMachine for Counter {
    type Command = Command;
    type Output = u64;

    fn apply(&mut self, id: EntryId, Command(op): Command) -> u64 {
        match op {
            Op::Inc => self.count.fetch_add(1, Ordering::SeqCst) + 1,
            Op::Dec => panic!("S{} executed a Dec, at {id}", self.server),
            Op::Null => self.count.load(Ordering::SeqCst),
        }
    }

    fn snapshot(&self) -> Vec<u8> {
        self.count.load(Ordering::SeqCst).to_le_bytes().to_vec()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let bytes = snapshot.try_into().map_err(|_| RestoreError("not 8 bytes".to_owned()))?;
        self.count.store(u64::from_le_bytes(bytes), Ordering::SeqCst);
        Ok(())
    }
}

/// Oarlock's replicas, on a new [`Testbed`].
pub(crate) fn rsms() -> Rsms {
    let testbed = Testbed::new();
    Rsms {
        platform: Arc::clone(&testbed) as _,
        start: Box::new(move |origin, maxraftstate| {
            Arc::new(start(&testbed, origin, maxraftstate))
        }),
    }
}

fn start(testbed: &Testbed, origin: &Origin<'_>, maxraftstate: Option<u64>) -> Replica {
    let i = origin.me;
    let make = |Boot { ends, persister, seed, .. }| {
        let peers = (0u64..).map(PeerId).zip(ends).collect();
        let options = ReplicatedOptions {
            raft: Options { seed, no_op_on_election: true, ..Options::lab() },
            snapshot_log_bytes: maxraftstate,
            snapshot_log_bytes_max: 0,
            timeout: SUBMIT_TIMEOUT,
        };
        let count = Arc::new(AtomicU64::new(0));
        let machine = Counter { server: i, count: Arc::clone(&count) };
        let replicated = Replicated::open(PeerId(i as u64), peers, persister, machine, options)
            .unwrap_or_else(|error| panic!("S{i} does not start: {error}"));
        let service = Router::new().with("Raft", replicated.service());
        (Replica { replicated, count }, Arc::new(service) as Arc<dyn Service>)
    };
    testbed.boot(origin, make)
}

/// One incarnation, and its counter.
struct Replica {
    replicated: Replicated<Counter>,
    count: Arc<AtomicU64>,
}

impl Peer for Replica {
    fn kill(&self) {
        // If the state machine has panicked, this fails the test.
        self.replicated.raft().kill();
    }

    fn describe(&self) -> String {
        format!("{:?}", self.replicated.status())
    }
}

impl RsmPeer for Replica {
    fn submit(&self, op: Op) -> Option<u64> {
        let answer = self.replicated.submit(&Command(op));
        answer.inspect_err(|error| log::debug!(target: "TEST", "{op:?}: {error}")).ok()
    }

    fn count(&self) -> Option<u64> {
        Some(self.count.load(Ordering::SeqCst))
    }
}
