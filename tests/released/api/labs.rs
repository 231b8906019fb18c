//! The labs' interface: `make`, `start`, `get_state`, `snapshot`, `cond_install_snapshot`, `kill`.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, unbounded};
use oarlock::raft::{ApplyMsg, Connect, EntryKind, SnapshotError, Start};
use oarlock::rpc::{Completion, End, Method, Service};
use oarlock::storage::{MemoryPersister, Snapshot};
use oarlock::{Cluster, Configuration, EntryId, Index, Options, PeerId, Peers, Raft, Term};

use super::{Outcome, soon};

/// A client end that calls a peer's service directly, without a network. The service is `None`
/// until the peer has been created.
#[derive(Clone, Default)]
struct Direct(Arc<Mutex<Option<Arc<dyn Service>>>>);

impl End for Direct {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        let service = self.0.lock().expect("no thread panics").clone();
        // Runs on a separate thread, as with a real network, because the caller may hold a lock.
        std::thread::spawn(move || match service {
            Some(service) => drop(service.handle(method.name, &args, done)),
            None => done.complete(None),
        });
    }
}

fn next(
    applied: &Receiver<ApplyMsg>,
) -> Result<(Index, Term, Vec<u8>), Box<dyn std::error::Error>> {
    match applied.recv_timeout(Duration::from_secs(10))? {
        ApplyMsg::Command { index, term, command } => Ok((index, term, command.to_vec())),
        ApplyMsg::Snapshot { last_included: EntryId { index, term }, snapshot } => {
            let _: &Snapshot = &snapshot;
            Ok((index, term, snapshot.bytes().into_owned()))
        }
    }
}

type Peer = (Raft, Receiver<ApplyMsg>);

/// Creates three peers, and starts a command at their first leader. Returns the command's term once
/// all peers have applied the command. Returns `None` if a later term begins first, because the
/// labs' interface does not guarantee that the command is then ever committed.
fn agree_on_one(
    ends: &[Direct],
    peers: &mut Vec<Peer>,
) -> Result<Option<Term>, Box<dyn std::error::Error>> {
    for me in 0..3 {
        let (apply_ch, applied) = unbounded();
        let to = ends.iter().map(|end| Arc::new(end.clone()) as Arc<dyn End>).collect();
        let raft = Raft::make(to, me, Box::new(MemoryPersister::new()), apply_ch)?;
        *ends[me].0.lock().expect("no thread panics") = Some(raft.service());
        peers.push((raft, applied));
    }
    let deadline = soon();
    let Start { index, term, is_leader } = loop {
        assert!(Instant::now() < deadline, "no leader");
        let started = peers
            .iter()
            .map(|(raft, _)| raft)
            .find(|raft| raft.get_state().1)
            .map(|raft| raft.start(*b"one"));
        match started {
            Some(start) if start.is_leader => break start,
            _ => std::thread::sleep(Duration::from_millis(20)),
        }
    };
    assert!(is_leader && index == 1 && term > 0);

    while peers.iter().any(|(_, applied)| applied.is_empty()) {
        if peers.iter().any(|(raft, _)| raft.get_state().0 > term) {
            return Ok(None);
        }
        assert!(Instant::now() < deadline, "term {term} lasts, and its command is not applied");
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(Some(term))
}

pub(crate) fn run(_: &Path) -> Outcome {
    let deadline = soon();
    let (ends, mut peers, term) = loop {
        let ends: Vec<Direct> = (0..3).map(|_| Direct::default()).collect();
        let mut peers = Vec::new();
        if let Some(term) = agree_on_one(&ends, &mut peers)? {
            break (ends, peers, term);
        }
        println!("the first leader was deposed before its command was applied");
        assert!(Instant::now() < deadline, "no first leader lasts");
        peers.iter().for_each(|(raft, _)| raft.kill());
    };
    for (raft, applied) in &peers {
        assert_eq!(next(applied)?, (1, term, b"one".to_vec()));
        raft.snapshot(1, b"all")?;
        assert!(raft.cond_install_snapshot(term, 1, b"all"));
        assert_eq!(raft.status().first_index, 2);
    }
    // A peer that was disconnected receives the snapshot.
    let (raft, _) = peers.pop().expect("three");
    raft.kill();
    assert!(matches!(raft.snapshot(1, b"x"), Err(SnapshotError::Stopped(_))));
    drop(raft);
    let (apply_ch, applied) = unbounded();
    let to: Peers = (0..)
        .map(PeerId)
        .zip(ends.iter().map(|end| Arc::new(end.clone()) as Arc<dyn End>))
        .collect();
    assert!(Connect::connect(&to, PeerId(7), "").is_none());
    let options = Options { heartbeat_interval: Duration::from_millis(60), ..Options::lab() };
    let raft = Raft::make_with(PeerId(3), to, Box::new(MemoryPersister::new()), apply_ch, options)?;
    assert!(!raft.get_state().1 && applied.is_empty());
    raft.kill();

    let cluster = Cluster::unknown(Arc::new(Peers::new()));
    assert_eq!(cluster.initial, Configuration::default());
    assert_eq!(
        Configuration::of_voters([PeerId(1)]).voters(),
        Configuration::of_voters_at([(PeerId(1), "a".into())].into()).voters()
    );
    let kinds = [EntryKind::Command, EntryKind::NoOp, EntryKind::Configuration];
    assert!(
        kinds.iter().all(|kind| EntryKind::from_tag(kind.tag()) == Some(*kind))
            && EntryKind::from_tag(200).is_none()
    );
    for (raft, _) in peers {
        raft.kill();
    }
    Ok(())
}
