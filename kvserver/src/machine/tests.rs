//! The state machine without a cluster: requests, snapshots, the memory of sessions.

use std::assert_matches;
use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;

use oarlock_front_end::listeners::feeds::Broadcast;
use oarlock_keyspace::{Answer, Bytes};
use oarlock_sessions::table::ClientId;
use oarlock_storage::{SnapshotBytes, StorageError};

use super::*;

fn append(seq: u64, acked_below: u64, text: &str) -> Request {
    let client = ClientId { born: 0, nonce: 7 };
    let op = Op::Append { key: Bytes::from(b"k"), value: Bytes::from(text.as_bytes()) };
    Request { client, seq, acked_below, ops: vec![op] }
}

fn value(machine: &KvMachine) -> Vec<u8> {
    match &machine.read(&[Op::Get { key: Bytes::from(b"k") }])[0] {
        Answer::Bytes(bytes) => bytes.to_vec(),
        Answer::Nil => Vec::new(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_repeated_request_takes_effect_once_and_gets_the_same_answers() {
    let mut machine = KvMachine::default();
    let first = machine.apply_at(1, append(1, 1, "a")).unwrap();
    assert_eq!(machine.apply_at(2, append(2, 1, "b")).unwrap()[0], Answer::Integer(2));
    assert_eq!(machine.apply_at(3, append(1, 1, "a")).unwrap(), first);
    assert_eq!(value(&machine), b"ab");
}

#[test]
fn values_stay_in_their_entry_until_a_snapshot_has_them() {
    let mut machine = KvMachine::default();
    let long = "long enough to stay where it is";
    let bytes: Arc<[u8]> = codec::encode(&append(1, 1, long)).unwrap().into();
    let entry = Payload::from(Arc::clone(&bytes));
    assert!(machine.apply_entry_at(1, &entry).unwrap().is_ok());
    drop(entry);
    assert_eq!(Arc::strong_count(&bytes), 2, "the store has no copy");
    assert_eq!(value(&machine), long.as_bytes());
    let (state, mut content) = (machine.freeze_state(None, Room::Enough), Vec::new());
    state.write_to(&mut content).unwrap();
    drop(state);
    let snapshot = Snapshot::new(SnapshotMeta::default(), Arc::new(content));
    drop(machine.rebase(&snapshot).unwrap());
    assert_eq!(Arc::strong_count(&bytes), 1, "it needs the entry no more");
    assert_eq!(value(&machine), long.as_bytes());
}

#[test]
fn a_small_state_keeps_no_entry_beyond_its_snapshot() {
    let mut machine = KvMachine::default();
    let [key, long] = ["a key that is long enough to stay where it is", "and such a value"];
    let op = Op::Put { key: Bytes::from(key), value: Bytes::from(&*long.repeat(9)) };
    let request = Request { ops: vec![op], ..append(1, 1, "") };
    let bytes: Arc<[u8]> = codec::encode(&request).unwrap().into();
    machine.apply_entry_at(1, &Payload::from(Arc::clone(&bytes))).unwrap().unwrap();
    assert!(Arc::strong_count(&bytes) > 1);
    let before = machine.to_bytes();
    assert!(machine.freeze(None, Room::Enough).is_none());
    assert_eq!(Arc::strong_count(&bytes), 1);
    assert_eq!(machine.to_bytes(), before);
}

#[test]
fn snapshot_holds_only_new_writes_when_the_disk_is_nearly_full() {
    let mut machine = KvMachine::default();
    machine.apply_at(1, append(1, 1, &"old".repeat(1000))).unwrap();
    let mut current: Option<Snapshot> = None;
    for (seq, room, files) in [(2, Room::Short, 1), (3, Room::Short, 2), (4, Room::Enough, 1)] {
        let op = Op::Put { key: Bytes::from(b"new"), value: Bytes::from(&seq.to_string()[..]) };
        machine.apply_at(seq, Request { ops: vec![op], ..append(seq, seq, "") }).unwrap();
        let (state, mut content) = (machine.freeze_state(current.as_ref(), room), Vec::new());
        state.write_to(&mut content).unwrap();
        assert_eq!(content.len() < 1000, files > 1, "{} bytes", content.len());
        let snapshot = Snapshot::on(state.below(), SnapshotMeta::default(), Arc::new(content));
        assert_eq!(snapshot.files().len(), files);
        drop(machine.rebase(&snapshot).unwrap());
        current = Some(snapshot);
    }
}

#[test]
fn length_hint_is_close_to_the_length_of_the_snapshot() {
    let mut machine = KvMachine::default();
    for index in 1..2000u64 {
        let op =
            Op::Put { key: Bytes::from(&index.to_be_bytes()[..]), value: Bytes::from(b"value") };
        let request = Request { ops: vec![op], ..append(index, index, "") };
        machine.apply_at(index, request).unwrap();
    }
    let (state, mut content) = (machine.freeze_state(None, Room::Enough), Vec::new());
    state.write_to(&mut content).unwrap();
    let hint = usize::try_from(state.len_hint().unwrap()).unwrap();
    assert!((hint..=hint * 11 / 10).contains(&content.len()), "{hint}, {}", content.len());
}

#[test]
fn snapshot_remembers_executed_requests() {
    let mut machine = KvMachine::default();
    machine.apply_at(1, append(1, 1, "a")).unwrap();
    let mut restored = KvMachine::default();
    restored.replace_by(&machine.to_bytes()).unwrap();
    assert_eq!(restored.gauges().keys.load(Ordering::Relaxed), 1);
    assert_eq!(restored.apply_at(2, append(1, 1, "a")).unwrap()[0], Answer::Integer(1));
    assert_eq!(value(&restored), b"a");
    assert_eq!(restored.to_bytes().len(), machine.to_bytes().len());
}

#[test]
fn one_failed_operation_fails_alone() {
    let mut machine = KvMachine::default();
    let key = || Bytes::from(b"k");
    let put = Op::Put { key: key(), value: Bytes::from(b"text") };
    let request = Request {
        ops: vec![put, Op::IncrBy { key: key(), by: 1 }, Op::StrLen { key: key() }],
        ..append(1, 1, "")
    };
    let answers = machine.apply_at(1, request).unwrap();
    assert_eq!(answers[0], Answer::Ok);
    assert_matches!(answers[1], Answer::Error(_));
    assert_eq!(answers[2], Answer::Integer(4));
}

#[test]
fn dbsize_during_replay_counts_the_keys_once() {
    let mut machine = KvMachine::default();
    machine.set_replaying(true);
    machine.apply_at(1, append(1, 1, "a")).unwrap();
    assert!(!machine.keyspace.tree.is_counted());
    for index in 2..4 {
        let request = Request { ops: vec![Op::DbSize], ..append(index, 1, "") };
        assert_eq!(machine.apply_at(index, request).unwrap()[0], Answer::Integer(1));
        assert!(machine.keyspace.tree.is_counted());
    }
}

#[test]
fn a_tiny_store_has_a_tiny_snapshot() {
    let mut machine = KvMachine::default();
    for index in 1..100 {
        machine.apply_at(index, append(index, index, "")).unwrap();
    }
    assert!(machine.to_bytes().len() <= 148, "{} bytes", machine.to_bytes().len());
}

#[test]
fn damaged_snapshot_leaves_the_state_as_it_was() {
    let mut machine = KvMachine::default();
    machine.apply_at(1, append(1, 1, "a")).unwrap();
    machine.replace_by(b"nonsense").unwrap_err();
    assert_eq!(value(&machine), b"a");
}

/// A snapshot in which the disk has corrupted one byte.
struct Corrupted(Vec<u8>, usize);

impl SnapshotBytes for Corrupted {
    fn bytes(&self) -> &[u8] {
        &self.0
    }

    fn check(&self, range: Range<usize>) -> Result<(), StorageError> {
        let is_corrupted = range.contains(&self.1);
        if is_corrupted { Err(StorageError::Latched("corrupted".into())) } else { Ok(()) }
    }
}

#[test]
fn a_damaged_snapshot_has_no_digest_and_is_not_copied_into_the_next() {
    // A small state is written on the applier, a large one by the snapshot thread.
    for (keys, value_len) in [(10_u64, 99), (2000, 99), (20, 1 << 20)] {
        let mut machine = KvMachine::default();
        for seq in 1..=keys {
            let (key, value) = (Bytes::from(&seq.to_le_bytes()), Bytes::from(vec![7; value_len]));
            let request = Request { ops: vec![Op::Put { key, value }], ..append(seq, seq, "") };
            machine.apply_at(seq, request).unwrap();
        }
        let bytes = machine.to_bytes();
        for corrupted_at in [usize::MAX, 1000, bytes.len() / 2, bytes.len() * 9 / 10] {
            let content = Arc::new(Corrupted(bytes.clone(), corrupted_at));
            machine.restore_from(&Snapshot::new(SnapshotMeta::default(), content)).unwrap();
            let damage = digest_of(&mut machine).err().map(|error| error.kind());
            assert_eq!(damage, (corrupted_at != usize::MAX).then_some(io::ErrorKind::InvalidData));

            let written = match machine.freeze(None, Room::Enough) {
                None => Ok(machine.snapshot()),
                Some(frozen) => {
                    let mut out = Vec::new();
                    frozen.write_to(&mut out).map(|()| out)
                }
            };
            if corrupted_at == usize::MAX {
                assert!(written.unwrap() == bytes);
            } else {
                let error = written.map(drop).unwrap_err();
                assert_eq!(error.kind(), io::ErrorKind::InvalidData, "corrupted at {corrupted_at}");
            }
        }
    }
}

#[test]
fn only_a_build_with_scripts_applies_an_entry_with_a_script() {
    let words = ["Eval", "return", "0"].map(Into::into).into();
    let ops = vec![Op::Command {
        db: 0,
        protocol: oarlock_keyspace::Protocol::Resp2,
        writes: true,
        words,
    }];
    let request: Request =
        Request { client: crate::ClientId::random(0), seq: 1, acked_below: 1, ops };
    let entry = Payload::from(codec::encode(&request).unwrap());
    assert_eq!(KvMachine::check_encoded(&entry).is_ok(), cfg!(feature = "scripts"));
    assert_eq!(KvMachine::default().apply_entry_at(1, &entry).is_ok(), cfg!(feature = "scripts"));
}

#[test]
fn the_level_only_rises_and_chooses_the_version_of_snapshots() {
    let mut machine = KvMachine::default();
    machine.apply_at(1, append(1, 1, "a")).unwrap();
    assert_eq!((machine.level(), machine.to_bytes()[0]), (Level::ONE, 5));

    machine.apply_at(2, Request::raise_level(Level::TWO)).unwrap();
    machine.apply_at(3, Request::raise_level(Level::ONE)).unwrap();
    assert_eq!((machine.level(), machine.to_bytes()[0]), (Level::TWO, 6));

    let mut restored = KvMachine::default();
    restored.replace_by(&machine.to_bytes()).unwrap();
    assert_eq!((restored.level(), restored.published_level.get()), (Level::TWO, Level::TWO));
    assert_eq!(value(&restored), b"a");
}

#[test]
fn an_entry_or_snapshot_of_an_unknown_level_names_the_release_that_it_needs() {
    let ops = vec![Op::RaiseLevel { level: Level::new(77), release: "9.1.0".into() }];
    let entry = codec::encode(&Request { ops, ..Request::raise_level(Level::TWO) }).unwrap();
    let mut machine = KvMachine::default();
    let entry_error = machine.apply_entry_at(1, &entry.into()).unwrap_err().to_string();

    // A later level may lay out the rest of its snapshots in any way.
    let snapshot = [&[6, 77, 0, 0, 0, 5, 0, 0, 0][..], b"9.1.0", b"the rest"].concat();
    let snapshot_error = machine.replace_by(&snapshot).unwrap_err();

    for message in [entry_error, snapshot_error] {
        assert!(message.contains("level 77") && message.contains("Oarlock 9.1.0"), "{message}");
    }
    assert_eq!(machine.level(), Level::ONE);
}

#[test]
fn sessions_have_lower_limits_from_level_2_on() {
    for (level, sessions_kept) in [(Level::ONE, 40), (Level::TWO, 31)] {
        let mut machine = KvMachine::default();
        machine.keyspace.raise_level(level);
        machine.apply_at(1, append(1, 1, &"x".repeat(512 << 10))).unwrap();
        for nonce in 0..40 {
            let ops = vec![Op::Get { key: Bytes::from(b"k") }];
            let client = ClientId { born: nonce + 1, nonce };
            machine.apply_at(nonce + 2, Request { client, seq: 1, acked_below: 1, ops }).unwrap();
        }
        assert_eq!(machine.sessions.len_bytes() / (512 << 10), sessions_kept);
    }
}

fn digest_of(machine: &mut KvMachine) -> io::Result<oarlock_raft::Digest> {
    oarlock_raft::Digest::of(machine.view().unwrap())
}

#[test]
fn the_digest_changes_with_each_part_of_the_state() {
    let digest_after = |lines: &str, change: fn(&mut KvMachine)| {
        let mut machine = KvMachine::default();
        machine.apply_at(1, Request::raise_level(Level::HIGHEST)).unwrap();
        for line in lines.split("; ") {
            let words = line.split(' ').map(Bytes::from).collect();
            let protocol = oarlock_keyspace::Protocol::Resp2;
            machine.execute_at(2, &[Op::Command { db: 0, protocol, writes: true, words }]);
        }
        change(&mut machine);
        digest_of(&mut machine).unwrap()
    };
    let list = |last| format!("RPUSH k{}; LSET k 1500 {last}", " element".repeat(3000));

    let command_cases = [
        "SET k v",
        "SET k w",
        "SET j v",
        "SET k v; MOVE k 1",
        "SET k v PX 5000",
        "SET k v PX 5001",
        "SET k v; CONFIG SET maxmemory 1000000",
        "SET k v; ACL SETUSER ann on",
        &list("a"),
        &list("b"),
    ];
    let changes: [fn(&mut KvMachine); 4] = [
        |machine| machine.keyspace.clock.micros += 1,
        |machine| machine.set_extension(vec![1]),
        |machine| machine.reset_watches(0..1, 7),
        |machine| drop(machine.apply_at(3, Request { ops: Vec::new(), ..append(1, 1, "") })),
    ];
    let mut digests = command_cases.map(|lines| digest_after(lines, |_| {})).to_vec();
    digests.extend(changes.map(|change| digest_after("SET k v", change)));
    for (nth, digest) in digests.iter().enumerate() {
        assert!(!digests[..nth].contains(digest), "state {nth} has the digest of an earlier one");
    }
}

#[test]
fn results_too_large_for_their_session_are_kept_until_the_client_acknowledges_them() {
    let mut machine = KvMachine::default();
    machine.apply_at(1, append(1, 1, &"x".repeat(600_000))).unwrap();
    let get = |seq, acked_below, count| Request {
        ops: vec![Op::Get { key: Bytes::from(b"k") }; count],
        ..append(seq, acked_below, "")
    };

    // In the session table, the third answer evicts the second, and the fourth is too large to be stored at all.
    let requests = [get(2, 2, 1), get(3, 2, 1), get(4, 2, 2)];
    let first: Vec<_> =
        (2..).zip(requests.clone()).map(|(at, it)| machine.apply_at(at, it)).collect();
    let again: Vec<_> = (5..).zip(requests).map(|(at, it)| machine.apply_at(at, it)).collect();
    assert!(first.iter().all(Result::is_ok) && again == first);

    machine.apply_at(8, append(5, 5, "")).unwrap();
    assert_eq!(machine.apply_at(9, get(4, 2, 2)), Err(Refused::Forgotten));
}

#[test]
fn settings_and_the_counted_size_hold_in_a_replay() {
    let run = |machine: &mut KvMachine, line: &str| {
        let words = line.split(' ').map(Into::into).collect();
        let protocol = oarlock_keyspace::Protocol::Resp2;
        machine.execute_at(2, &[Op::Command { db: 0, protocol, writes: true, words }])[0].clone()
    };
    let mut machine = KvMachine::default();
    machine.apply_at(1, Request::raise_level(Level::HIGHEST)).unwrap();
    run(&mut machine, "CONFIG SET maxmemory 100");
    run(&mut machine, "SETRANGE a 49 x");

    let mut restarted = KvMachine::default();
    restarted.replace_by(&machine.to_bytes()).unwrap();
    restarted.set_replaying(true);
    let is_refused = |line| {
        let answer = run(&mut restarted, line);
        matches!(answer, Answer::Error(_))
            || matches!(answer, Answer::Reply(it) if it.starts_with(b"-OOM"))
    };
    let lines = ["SETRANGE b 46 x", "SET c ", "SET d ", "SET e "];
    assert_eq!(lines.map(is_refused), [false, false, false, true]);
}

#[test]
fn a_machine_that_has_installed_a_snapshot_cuts_its_subscribers_off_and_still_notes_pushes() {
    let mut machine = KvMachine::default();
    machine.apply_at(1, Request::raise_level(Level::HIGHEST)).unwrap();
    let (tell, heard) = std::sync::mpsc::channel();
    let is_gap = move |broadcast: &Broadcast| _ = tell.send(matches!(broadcast, Broadcast::Gap(_)));
    let _feed = machine.listeners().feeds.open(0, is_gap);

    machine.replace_by(&machine.to_bytes()).unwrap();
    assert_eq!(heard.try_recv(), Ok(true));

    machine.take_events();
    let words = ["RPUSH", "q", "a"].map(Into::into).into();
    let protocol = oarlock_keyspace::Protocol::Resp2;
    machine.execute_at(2, &[Op::Command { db: 0, protocol, writes: true, words }]);
    assert!(machine.take_events());
}
