//! Commands that are submitted together, of which the leader accepts only some.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, unbounded};
use oarlock_rpc_core::codec::Wire;
use oarlock_storage::MemoryPersister;
use serde::{Deserialize, Serialize};

use crate::tests::durability::Gate;
use crate::tests::{Add, Cluster};
use crate::{
    Configuration, EntryId, Options, PeerId, Peers, Replicated, ReplicatedOptions, RestoreError,
    StateMachine, SubmitError,
};

type Answers<T> = Receiver<(usize, Result<T, SubmitError>)>;

/// Submits `commands` together, and returns the channel that receives their answers.
fn submit_all<M: StateMachine>(
    peer: &Replicated<M>,
    commands: &[M::Command],
) -> Answers<M::Output> {
    let (tell, answers) = unbounded();
    peer.submit_all_with(commands, move |nth, answer| drop(tell.send((nth, answer))));
    answers
}

fn next<T>(answers: &Answers<T>) -> (usize, Result<T, SubmitError>) {
    answers.recv_timeout(Duration::from_secs(10)).expect("everybody is answered")
}

/// Counts its commands, which may be long.
#[derive(Default)]
struct Texts(usize);

#[derive(Serialize, Deserialize)]
struct Text(String);

impl Wire for Text {}

impl StateMachine for Texts {
    type Command = Text;
    type Output = usize;

    fn apply(&mut self, _id: EntryId, _text: Text) -> usize {
        self.0 += 1;
        self.0
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(&mut self, _snapshot: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}

#[virtual_time::test]
fn an_oversized_command_does_not_affect_the_others_in_its_batch() {
    let me = PeerId(1);
    let cluster = crate::Cluster {
        initial: Configuration::of_voters([me]),
        connect: Arc::new(Peers::default()),
    };
    let raft = Options { command_bytes_max: 100, ..Options::default() };
    let options = ReplicatedOptions { raft, ..ReplicatedOptions::default() };
    let disk = Box::new(MemoryPersister::new());
    let peer = Replicated::open_in(me, cluster, disk, Texts::default(), options).unwrap();
    while let Err(error) = peer.submit(&Text(String::new())) {
        assert_matches!(error, SubmitError::NotLeader { .. }, "{error}");
        std::thread::yield_now();
    }

    // The size limit holds for each command, not for their sum. The last command is too large.
    let commands = [40, 40, 200, 1, 200, 40, 200].map(|len| Text("x".repeat(len)));
    let answers = submit_all(&peer, &commands);
    for expected in [2, 4, 6] {
        let (nth, answer) = next(&answers);
        assert_matches!(answer, Err(SubmitError::TooLarge { .. }));
        assert_eq!(nth, expected);
    }

    for (expected, count) in [(0, 2), (1, 3), (3, 4), (5, 5)] {
        assert_eq!(next(&answers), (expected, Ok(count)));
    }

    // No caller can get a second result: the channel is disconnected, so the callback that owned
    // its only sender has been dropped.
    assert_eq!(answers.iter().count(), 0);
    let answers = submit_all(&peer, &[200, 200].map(|len| Text("x".repeat(len))));
    assert!([0, 1].iter().all(|nth| next(&answers).0 == *nth), "nothing is left of these");
}

#[virtual_time::test]
fn commands_are_accepted_up_to_the_limit_of_unapplied_bytes() {
    let options = |_| Options { unapplied_bytes_max: 200, ..Options::default() };
    let cluster = Cluster::with_options(1, None, options);
    cluster.add(0);

    // A command that has returned its result still counts against the limit on unapplied bytes,
    // until the applier reports its progress to the rules.
    cluster.settle();
    let disk = &cluster.disks[&cluster.leader()];
    disk.set(Gate::Closed);
    let commands: Vec<Add> = (0..50).map(|_| Add(1)).collect();
    let answers = submit_all(&cluster.peers[&cluster.leader()], &commands);
    let (first_refused, answer) = next(&answers);
    assert_eq!(answer, Err(SubmitError::Busy));

    // Nine entries of 22 bytes take 198. The tenth crosses the limit, and the eleventh is refused.
    assert_eq!(first_refused, 10);
    for nth in first_refused + 1..50 {
        assert_eq!(next(&answers), (nth, Err(SubmitError::Busy)));
    }

    disk.set(Gate::Open);
    for nth in 0..first_refused {
        assert_eq!(next(&answers), (nth, Ok(nth as u64 + 1)));
    }
    assert_eq!(cluster.add(1), first_refused as u64 + 1, "what is refused is never applied");
}

/// A state machine that panics on long texts.
struct Delicate;

impl StateMachine for Delicate {
    type Command = Text;
    type Output = ();

    fn apply(&mut self, _id: EntryId, Text(text): Text) {
        assert!(text.len() < 5, "a long text");
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(&mut self, _snapshot: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}

#[virtual_time::test]
fn every_caller_is_answered_though_the_state_machine_panics() {
    for lens in [&[1, 9, 1, 1][..], &[9]] {
        let disk = Box::new(MemoryPersister::new());
        let options = ReplicatedOptions::default();
        let peer = Replicated::open(PeerId(0), Peers::new(), disk, Delicate, options).unwrap();
        peer.wait_for_leader((0, None), super::deadline_in(Duration::from_secs(10)));
        peer.submit(&Text(String::new())).unwrap();
        let commands: Vec<Text> = lens.iter().map(|&len| Text("x".repeat(len))).collect();
        let answers = submit_all(&peer, &commands);
        for (nth, &len) in lens.iter().enumerate() {
            let (found, answer) = next(&answers);
            assert_eq!(found, nth);
            let is_behind = lens[..nth].contains(&9);
            assert_eq!(answer.is_ok(), len < 5 && !is_behind, "{nth}: {answer:?}");
        }
        peer.kill();
        let why = peer.raft().stopped().expect("it has stopped").to_string();
        assert!(why.contains("a long text"), "{why}");
    }
}

#[virtual_time::test]
fn other_callbacks_are_called_though_one_panics() {
    let disk = Box::new(MemoryPersister::new());
    let options = ReplicatedOptions::default();
    let peer = Replicated::open(PeerId(0), Peers::new(), disk, Delicate, options).unwrap();
    peer.wait_for_leader((0, None), super::deadline_in(Duration::from_secs(10)));
    let commands: Vec<Text> = [9, 1, 1].map(|len| Text("x".repeat(len))).into();
    let (tell, notified) = unbounded();
    peer.submit_all_with(&commands, move |nth, answer| {
        tell.send(nth).unwrap();
        answer.expect("this one takes no errors");
    });
    for nth in 0..commands.len() {
        assert_eq!(notified.recv_timeout(Duration::from_secs(10)), Ok(nth));
    }
    peer.kill();
}
