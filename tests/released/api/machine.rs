//! A state machine that uses every optional feature, on one node.

use std::io::{self, Write};
use std::path::Path;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use oarlock::raft::{ReadBy, Room, Vouch};
use oarlock::rpc::codec::{self, CodecError};
use oarlock::storage::{MemoryPersister, Part, Payload};
use oarlock::{
    Cluster, Configuration, EntryId, Frozen, LeaseReads, Options, PeerId, Peers, ReadError,
    Replicated, ReplicatedOptions, RestoreError, RoleName, Snapshot, StateMachine, SubmitError,
    Wire,
};

use super::{Outcome, soon};

#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub(crate) enum Command {
    Add(u64),
    Note { text: String },
}

impl Wire for Command {
    const MAX_BYTES: usize = 4096;
}

#[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub(crate) struct State {
    pub(crate) total: u64,
    pub(crate) notes: Vec<String>,
}
impl Wire for State {}

/// Counts, and takes notes.
#[derive(Default)]
pub(crate) struct Machine {
    pub(crate) state: State,
    pub(crate) last: EntryId,
    pub(crate) replaying: bool,
    pub(crate) published: usize,
}

struct View(State);

impl Frozen for View {
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&codec::encode(&self.0).map_err(io::Error::other)?)
    }

    fn below(&self) -> &[Part] {
        &[]
    }

    fn len_hint(&self) -> Option<u64> {
        None
    }
}

impl StateMachine for Machine {
    type Command = Command;
    type Output = u64;

    fn apply(&mut self, id: EntryId, command: Command) -> u64 {
        self.last = id;
        match command {
            Command::Add(n) => self.state.total += n,
            Command::Note { text } => self.state.notes.push(text),
        }
        self.state.total
    }

    fn apply_encoded(&mut self, id: EntryId, bytes: &Payload) -> Result<u64, CodecError> {
        Ok(self.apply(id, codec::decode(bytes)?))
    }

    fn is_quick(&self, bytes: &Payload) -> bool {
        bytes.len() < 100
    }

    fn snapshot(&self) -> Vec<u8> {
        codec::encode(&self.state).expect("it is short")
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.state = codec::decode(snapshot).map_err(|error| RestoreError(error.to_string()))?;
        Ok(())
    }

    fn freeze(&mut self, current: Option<&Snapshot>, room: Room) -> Option<Box<dyn Frozen>> {
        let _ = current.map(|snapshot| snapshot.meta.last_included);
        (room == Room::Enough).then(|| Box::new(View(self.state.clone())) as Box<dyn Frozen>)
    }

    fn published(&mut self, _snapshot: &Snapshot) -> Option<Box<dyn Send>> {
        self.published += 1;
        None
    }

    fn restore_from(&mut self, snapshot: &Snapshot) -> Result<(), RestoreError> {
        self.restore(&snapshot.bytes())
    }

    fn set_replaying(&mut self, replaying: bool) {
        self.replaying = replaying;
    }
}

/// All options, each with a value.
pub(crate) fn options() -> ReplicatedOptions {
    let mut raft = Options::default();
    raft.heartbeat_interval = Duration::from_millis(40);
    raft.election_timeout = Duration::from_millis(200)..=Duration::from_millis(400);
    raft.quick_first_election = true;
    raft.seed = 1;
    raft.no_op_on_election = true;
    raft.lease_reads = None;
    raft.linger = Duration::ZERO;
    raft.quickest_first = false;
    raft.append_bytes_max = 1 << 20;
    raft.append_entries_max = 512;
    raft.probe_bytes_max = 16 << 10;
    raft.in_flight_max = 512;
    raft.in_flight_bytes_max = 8 << 20;
    raft.snapshot_chunk_bytes = 64 << 10;
    raft.command_bytes_max = 1 << 20;
    raft.unapplied_bytes_max = 64 << 20;
    let mut options = ReplicatedOptions::default();
    options.raft = raft;
    options.snapshot_log_bytes = Some(4 << 10);
    options.snapshot_log_bytes_max = 1 << 20;
    options.timeout = Duration::from_secs(10);
    options
}

pub(crate) fn run(_: &Path) -> Outcome {
    let (me, memory) = (PeerId(1), MemoryPersister::new());
    let mut with_lease = options();
    with_lease.raft.lease_reads = Some(LeaseReads { drift_ppm_max: 10_000 });
    assert_eq!(with_lease.raft.lease_reads, Some(LeaseReads::default()));
    let open = |options| {
        Replicated::open(me, Peers::new(), Box::new(memory.clone()), Machine::default(), options)
    };
    let peer = open(with_lease)?;
    let (term, leader) = peer.wait_for_leader((0, None), soon());
    assert_eq!((peer.leader(), leader), ((term, leader), Some(me)));
    assert_eq!(peer.wait_for_leader_or((term, leader), || true, soon()), (term, leader));

    assert_eq!(peer.submit(&Command::Add(1))?, 1);
    assert_eq!(peer.submit_until(&Command::Add(2), soon())?, 3);
    let (sender, answers) = channel();
    let told = sender.clone();
    peer.submit_with(&Command::Add(3), move |answer| told.send((9, answer)).expect("we listen"));
    assert_eq!(answers.recv()?, (9, Ok(6)));
    peer.submit_all_with(&[Command::Add(1), Command::Add(1)], move |nth, answer| {
        sender.send((nth, answer)).expect("we listen");
    });
    assert_eq!((answers.recv()?, answers.recv()?), ((0, Ok(7)), (1, Ok(8))));
    let long = peer.submit(&Command::Note { text: "x".repeat(5000) }).expect_err("it is too long");
    assert!(!long.may_have_taken_effect() && !long.is_retry_useful());
    assert!(
        matches!(
            long,
            SubmitError::Encode(CodecError::TooLarge { .. }) | SubmitError::TooLarge { .. }
        ),
        "{long:?}"
    );

    assert_eq!(peer.read(|machine| machine.state.total)?, 8);
    assert_eq!(peer.read_until(|machine| machine.last.term, soon())?, term);
    reads(&peer)?;

    for n in 0..100 {
        peer.submit(&Command::Note { text: format!("{n} {}", "-".repeat(100)) })?;
    }
    let deadline = soon();
    while peer.read(|machine| machine.published)? == 0 {
        assert!(Instant::now() < deadline, "no snapshot");
        std::thread::sleep(Duration::from_millis(10));
    }
    let status = peer.status();
    assert_eq!(
        (status.id, status.role, status.term, status.leader),
        (me, RoleName::Leader, term, leader)
    );
    assert!(
        status.first_index > 1
            && status.last_index >= status.commit_index
            && status.commit_index >= 100
    );
    assert!(status.last_applied >= 100 && status.has_room && status.peers.is_empty());
    let _: (u64, Duration, &Configuration) =
        (status.raft_state_bytes, status.write_takes, &status.configuration);
    let _service = peer.service();
    peer.clone().kill();
    assert!(matches!(
        peer.submit(&Command::Add(1)),
        Err(SubmitError::Stopped { stopped: _, id: None })
    ));
    assert!(matches!(peer.read(|_| ()), Err(ReadError::Stopped(_))));
    assert!(peer.raft().stopped().is_some());

    let again = Replicated::open_in(
        me,
        Cluster::of(me, Peers::new()),
        Box::new(memory.copy()),
        Machine::default(),
        options(),
    )?;
    again.wait_for_leader((0, None), soon());
    assert_eq!(again.read(|machine| (machine.state.total, machine.state.notes.len()))?, (8, 100));
    Ok(())
}

fn reads(peer: &Replicated<Machine>) -> Outcome {
    let (sender, answers) = channel();
    let told = sender.clone();
    peer.read_with(move |state| {
        told.send(state.map(|machine| machine.state.total)).expect("we listen")
    });
    assert_eq!(answers.recv()?, Ok(8));
    let (vouch, leader): (Vouch, _) = peer.vouch();
    assert_eq!((Some(vouch.peer), vouch.term > 0, vouch.applied > 0), (leader, true, true));
    let told = sender.clone();
    peer.read_vouched_with(vouch, move |state| {
        let total =
            state.map(|by| if let ReadBy::Us(machine) = by { machine.state.total } else { 0 });
        told.send(total).expect("we listen");
    });
    answers.recv()??;
    let (place, places) = channel();
    peer.read_index_with(vouch, move |index| place.send(index).expect("we listen"));
    let read_index: EntryId = places.recv()??;
    assert_eq!(peer.read_from_until(read_index, |machine| machine.state.total, soon())?, 8);
    peer.look_with(
        |machine| Some(machine.state.total),
        |machine| machine.state.total,
        move |total| sender.send(total).expect("we listen"),
    );
    assert_eq!(answers.recv()?, Ok(8));
    Ok(())
}
