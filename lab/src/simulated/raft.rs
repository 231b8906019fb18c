//! Runs a [`LabRaft`] for the suites, with a thread that reads its apply channel.

use std::sync::Arc;

use super::platform::{Running, Simulated};
use crate::harness::{Applier, Origin, Peer, RaftPeer, Rafts, Start};
use crate::raft::{ApplyMsg, LabRaft, Term};
use crate::raw_mutex::RawMutex;
use crate::rt::{self, Receiver};

/// The service that receives the apply messages of one peer, from its start to its crash. The crash
/// sets it to `None`, so that nothing more is applied.
type Service = Arc<RawMutex<Option<Applier>>>;

struct SimulatedRaft<R> {
    running: Running<R>,
    service: Service,
}

/// Peers of the type `R`, for the run with this seed.
pub fn rafts<R: LabRaft>(seed: u64) -> Rafts {
    rafts_on::<R>(Simulated::new(seed))
}

pub(crate) fn rafts_on<R: LabRaft>(simulated: Arc<Simulated>) -> Rafts {
    Rafts {
        platform: Arc::clone(&simulated) as _,
        start: Box::new(move |origin, applier| Arc::new(start::<R>(&simulated, origin, applier))),
    }
}

fn start<R: LabRaft>(
    simulated: &Simulated,
    origin: &Origin<'_>,
    applier: Applier,
) -> SimulatedRaft<R> {
    let service = Service::default();
    let running = simulated.boot(origin, |peers, persister, handlers| {
        let snapshot = persister.snapshot();
        applier.restart(Some(&snapshot[..]).filter(|snapshot| !snapshot.is_empty()));
        *service.lock() = Some(applier);

        let (sender, receiver) = rt::sync_channel(0);
        let raft = R::make(peers, origin.me, persister, sender);
        raft.serve(handlers);
        let theirs = raft.clone();
        let service = Arc::clone(&service);
        rt::spawn(move || read(&receiver, &theirs, &service));
        raft
    });
    simulated.watch(origin, &running);
    SimulatedRaft { running, service }
}

fn read(receiver: &Receiver<ApplyMsg>, raft: &impl LabRaft, service: &Service) {
    for message in receiver.iter() {
        let due = service.lock().as_ref().and_then(|applier| match message {
            ApplyMsg::Command { index, command, .. } => {
                Some((index, applier.command(index, &command)?))
            }
            ApplyMsg::Snapshot { index, snapshot, .. } => {
                applier.snapshot(index, &snapshot);
                None
            }
        });
        if let Some((index, snapshot)) = due {
            raft.snapshot(index, snapshot);
        }
    }
}

impl<R: LabRaft> Peer for SimulatedRaft<R> {
    fn kill(&self) {
        self.service.lock().take();
        self.running.crash();
    }

    fn describe(&self) -> String {
        format!("{:?}", self.running.call(R::inspect))
    }
}

impl<R: LabRaft> RaftPeer for SimulatedRaft<R> {
    fn start(&self, command: Vec<u8>) -> Option<Start> {
        let (index, term) = self.running.call(|raft| raft.start(command))??;
        Some(Start { index, term })
    }

    fn get_state(&self) -> Option<(Term, bool)> {
        self.running.call(R::get_state)
    }
}
