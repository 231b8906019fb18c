//! Oarlock's key-value service as the subject of the suites 3A and 3B.

use std::sync::Arc;
use std::time::Instant;

use oarlock_kvserver::{Clerk, KvOptions, KvServer};
use oarlock_lab::harness::{KvClerk, KvPeer, Origin, Peer, Stores};
use oarlock_raft::{PeerId, Term};
use oarlock_rpc::Service;

use oarlock_lab_harness::{Boot, Testbed, WAIT_TIMEOUT};

/// Oarlock's servers and clerks, on a new [`Testbed`].
pub(crate) fn stores() -> Stores {
    let testbed = Testbed::new();
    let for_clerks = Arc::clone(&testbed);
    let deadline = Instant::now() + WAIT_TIMEOUT;
    Stores {
        platform: Arc::clone(&testbed) as _,
        start: Box::new(move |origin, maxraftstate| {
            Arc::new(start(&testbed, origin, maxraftstate))
        }),
        make_clerk: Box::new(move |ends| {
            Box::new(OarlockClerk { clerk: Clerk::new(for_clerks.ends(ends)), deadline })
        }),
    }
}

fn start(testbed: &Testbed, origin: &Origin<'_>, maxraftstate: Option<u64>) -> OarlockServer {
    let me = origin.me;
    testbed.boot(origin, |Boot { ends, persister, seed, .. }| {
        let peers = (0u64..).map(PeerId).zip(ends).collect();
        let mut options = KvOptions::lab(maxraftstate);
        options.raft.seed = seed;
        let server = KvServer::open(
            PeerId(me as u64),
            oarlock_raft::Cluster::of(PeerId(me as u64), peers),
            persister,
            options,
        )
        .unwrap_or_else(|error| panic!("S{me} does not start: {error}"));
        let services = Arc::new(server.services()) as Arc<dyn Service>;
        (OarlockServer(server), services)
    })
}

struct OarlockServer(KvServer);

impl Peer for OarlockServer {
    fn kill(&self) {
        self.0.kill();
    }

    fn describe(&self) -> String {
        format!("{:?}", self.0.replicated().status())
    }
}

impl KvPeer for OarlockServer {
    fn leading_term(&self) -> Option<Term> {
        let (term, leads) = self.0.replicated().raft().get_state();
        leads.then_some(term)
    }
}

struct OarlockClerk {
    clerk: Clerk,
    deadline: Instant,
}

impl KvClerk for OarlockClerk {
    fn get(&mut self, key: &str) -> String {
        let found = self.clerk.get_until(key.as_bytes(), self.deadline);
        let found = found.unwrap_or_else(|error| panic!("Get({key:?}): {error}"));
        String::from_utf8(found.unwrap_or_default()).expect("values of the suites are text")
    }

    fn put(&mut self, key: &str, value: &str) {
        let put = self.clerk.put_until(key.as_bytes(), value.as_bytes(), self.deadline);
        put.unwrap_or_else(|error| panic!("Put({key:?}): {error}"));
    }

    fn append(&mut self, key: &str, value: &str) {
        let append = self.clerk.append_until(key.as_bytes(), value.as_bytes(), self.deadline);
        append.unwrap_or_else(|error| panic!("Append({key:?}): {error}"));
    }
}
