//! Oarlock's Raft as the subject of the suites 2A to 2D.

use std::sync::Arc;
use std::thread::{self, JoinHandle};

use crossbeam_channel::{Receiver, bounded};
use oarlock_lab::harness::{Applier, Origin, Peer, RaftPeer, Rafts, Start};
use oarlock_raft::{ApplyMsg, Options, PeerId, Raft, Snapshot, Term};
use oarlock_rpc_core::{End, Router, Service};
use parking_lot::Mutex;

use super::traced_end::TracedEnd;
use oarlock_lab_harness::{Boot, Testbed};

/// One incarnation, and the thread that reads its apply channel.
struct OarlockRaft {
    raft: Arc<Raft>,
    reader: Mutex<Option<JoinHandle<()>>>,
}

/// Oarlock's peers, on a new [`Testbed`].
pub(crate) fn rafts() -> Rafts {
    let testbed = Testbed::new();
    Rafts {
        platform: Arc::clone(&testbed) as _,
        start: Box::new(move |origin, applier| Arc::new(start(&testbed, origin, applier))),
    }
}

fn start(testbed: &Testbed, origin: &Origin<'_>, applier: Applier) -> OarlockRaft {
    let me = origin.me;
    testbed.boot(origin, |Boot { ends, persister, snapshot, seed }| {
        applier.restart(snapshot.as_ref().map(Snapshot::bytes).as_deref());
        let traced = |(to, end)| {
            (PeerId(to as u64), Arc::new(TracedEnd { end, from: me, to }) as Arc<dyn End>)
        };
        let peers = ends.into_iter().enumerate().map(traced).collect();
        let (sender, receiver) = bounded(0);
        let options = Options { seed, ..Options::lab() };
        let raft = Raft::make_with(PeerId(me as u64), peers, persister, sender, options)
            .unwrap_or_else(|error| panic!("S{me} does not start: {error}"));
        let raft = Arc::new(raft);

        let theirs = Arc::clone(&raft);
        let reader = thread::Builder::new()
            .name(format!("apply-{me}"))
            .spawn(move || read(receiver, &theirs, &applier))
            .expect("the system has room for another thread");
        let service = Router::new().with("Raft", raft.service());
        (
            OarlockRaft { raft, reader: Mutex::new(Some(reader)) },
            Arc::new(service) as Arc<dyn Service>,
        )
    })
}

/// Reads the apply channel until the peer drops its end.
fn read(receiver: Receiver<ApplyMsg>, raft: &Raft, applier: &Applier) {
    for message in receiver {
        match message {
            ApplyMsg::Command { index, command, .. } => {
                if let Some(snapshot) = applier.command(index, &command)
                    && let Err(error) = raft.snapshot(index, &snapshot)
                {
                    log::debug!(target: "TEST", "snapshot at {index}: {error}");
                }
            }
            ApplyMsg::Snapshot { last_included, snapshot } => {
                let snapshot = snapshot.bytes();
                if raft.cond_install_snapshot(last_included.term, last_included.index, &snapshot) {
                    applier.snapshot(last_included.index, &snapshot);
                }
            }
        }
    }
}

impl Peer for OarlockRaft {
    fn kill(&self) {
        self.raft.kill();
        let reader = self.reader.lock().take();
        if let Some(Err(panic)) = reader.map(JoinHandle::join)
            && !thread::panicking()
        {
            std::panic::resume_unwind(panic);
        }
    }

    fn describe(&self) -> String {
        format!("{:?}", self.raft.status())
    }
}

impl RaftPeer for OarlockRaft {
    fn start(&self, command: Vec<u8>) -> Option<Start> {
        let start = self.raft.start(command);
        start.is_leader.then_some(Start { index: start.index, term: start.term })
    }

    fn get_state(&self) -> Option<(Term, bool)> {
        Some(self.raft.get_state())
    }
}
