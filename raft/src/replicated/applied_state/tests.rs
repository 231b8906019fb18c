//! The results that waiting callers get, and the notifications of a state machine about the replay.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use oarlock_rpc_core::codec::{self, Wire};
use serde::{Deserialize, Serialize};

use super::*;
use crate::RestoreError;

#[derive(Serialize, Deserialize)]
struct Add(u64);

impl Wire for Add {}

/// Counts the commands that it applied.
#[derive(Default)]
struct Counter(usize);

impl StateMachine for Counter {
    type Command = Add;
    type Output = ();

    fn apply(&mut self, _id: EntryId, _command: Add) {
        self.0 += 1;
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(&mut self, _snapshot: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}

/// The first entries of a log, one for each command.
fn entries(commands: &[Add]) -> Vec<Entry> {
    let ids = (1..).map(|index| EntryId::new(index, 1));
    let entry = |(id, command)| {
        let data = codec::encode(command).expect("it is encoded");
        Entry { id, tag: EntryKind::Command.tag(), data: data.into() }
    };
    std::iter::zip(ids, commands).map(entry).collect()
}

/// A state machine that has applied commands 1 and 2 of term 1, and the channel that receives the
/// answers to commands 1 to 5.
fn expecting_five() -> (AppliedState<Counter>, Receiver<(usize, Answer<Counter>)>) {
    let mut served = AppliedState::new(Counter::default());
    let (tell, notified) = channel();
    for index in 1..=5 {
        let tell = tell.clone();
        let done = move |answer| {
            tell.send((9 + index as usize, answer)).expect("the test receives it");
        };
        served.expect(Waiting::Submit(EntryId::new(index, 1), Box::new(done)));
    }

    let commands = [Add(1), Add(1)];
    served.apply_all(&entries(&commands)).unwrap();
    let told_first: Vec<_> = notified.try_iter().collect();
    assert_eq!(told_first, [(10, Ok(())), (11, Ok(()))]);
    (served, notified)
}

#[test]
fn each_superseded_command_is_reported() {
    let (mut served, notified) = expecting_five();
    let tag = EntryKind::NoOp.tag();
    let other = Entry { id: EntryId::new(3, 2), tag, data: [].into() };
    served.apply_all(&[other]).unwrap();
    let superseded = [12, 13, 14].map(|nth| (nth, Err(SubmitError::Superseded)));
    assert_eq!(notified.iter().collect::<Vec<_>>(), superseded);
}

#[test]
fn a_stop_reports_the_entry_of_each_pending_command() {
    let (mut served, notified) = expecting_five();
    served.end(&Stopped::killed());
    let stopped = |(nth, index)| {
        let id = Some(EntryId::new(index, 1));
        (nth, Err(SubmitError::Stopped { stopped: Stopped::killed(), id }))
    };
    assert_eq!(notified.iter().collect::<Vec<_>>(), [(12, 3), (13, 4), (14, 5)].map(stopped));
}

#[test]
fn a_snapshot_ends_the_commands_it_covers_and_the_rest_stay_pending() {
    let (mut served, notified) = expecting_five();
    let last_included = EntryId::new(4, 1);
    let configuration = crate::Configuration::of_voters([PeerId(1)]);
    let meta = crate::SnapshotMeta { last_included, configuration: configuration.encode() };
    served.restore(&Snapshot::new(meta, Arc::new(Vec::new()))).unwrap();
    let unknown =
        |(nth, index)| (nth, Err(SubmitError::Unknown { id: Some(EntryId::new(index, 1)) }));
    assert_eq!(notified.try_iter().collect::<Vec<_>>(), [(12, 3), (13, 4)].map(unknown));
    let last = entries(&[(); 5].map(|()| Add(1))).split_off(4);
    served.apply_all(&last).unwrap();
    assert_eq!(notified.iter().collect::<Vec<_>>(), [(14, Ok(()))]);
}

/// Callers wait for entries at high indexes from an earlier term, and for an entry at a lower index
/// from a later term.
#[test]
fn a_command_that_a_snapshot_may_cover_is_not_reported_as_superseded() {
    let (mut served, notified) = expecting_five();
    let (tell, told_later) = channel();
    let done = move |answer| tell.send(answer).expect("the test receives it");
    let later = EntryId::new(2, 2);
    served.expect(Waiting::Submit(later, Box::new(done)));
    let configuration = crate::Configuration::of_voters([PeerId(1)]).encode();
    let meta = crate::SnapshotMeta { last_included: EntryId::new(2, 3), configuration };
    served.restore(&Snapshot::new(meta, Arc::new(Vec::new()))).unwrap();
    let superseded = [12, 13, 14].map(|nth| (nth, Err(SubmitError::Superseded)));
    assert_eq!(notified.iter().collect::<Vec<_>>(), superseded);
    assert_eq!(told_later.recv(), Ok(Err(SubmitError::Unknown { id: Some(later) })));
}

/// Records the calls of `set_replaying`.
#[derive(Default)]
struct Replaying(Option<bool>);

impl StateMachine for Replaying {
    type Command = Add;
    type Output = ();

    fn apply(&mut self, _id: EntryId, _command: Add) {}

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(&mut self, _snapshot: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }

    fn set_replaying(&mut self, replaying: bool) {
        assert_ne!(self.0, Some(replaying), "it is told once");
        self.0 = Some(replaying);
    }
}

#[test]
fn a_machine_is_told_when_the_replay_ends() {
    let entries = entries(&[(); 4].map(|()| Add(1)));
    let (found, new) = entries.split_at(3);
    let recovered = Recovered { entries: found.to_vec(), ..Recovered::default() };
    let start = || AppliedState::start(Replaying::default(), &recovered).unwrap();

    let mut whole = start();
    for entry in found {
        assert_eq!(whole.machine.0, Some(true), "before {}", entry.id);
        whole.apply_all(std::slice::from_ref(entry)).unwrap();
    }
    assert_eq!(whole.machine.0, Some(false));
    whole.apply_all(new).unwrap();

    // The next leader's log has a different second entry, and no third.
    let mut cut = start();
    cut.apply_all(&found[..1]).unwrap();
    let mut other = found[1].clone();
    other.id.term = 2;
    cut.apply_all(&[other]).unwrap();
    assert_eq!(cut.machine.0, Some(false));

    let empty = AppliedState::start(Replaying::default(), &Recovered::default()).unwrap();
    assert_eq!(empty.machine.0, None, "there is nothing to apply");
}
