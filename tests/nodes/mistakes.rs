//! Mistakes of a program that embeds Oarlock: no call, type or size stops a cluster permanently,
//! and each error says whether the command took effect.

use std::assert_matches;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use oarlock::raft::{Frozen, Room, SnapshotError};
use oarlock::rpc::{Completion, Method, codec};
use oarlock::{
    Change, EntryId, Node, Once, PeerId, ReplicatedOptions, RestoreError, SiteOptions, Snapshot,
    StartError, StateMachine, SubmitError, Wire,
};

use super::{Cluster, LONG};

/// Texts, as an embedding program may keep them.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Texts {
    texts: Vec<String>,
    /// Serde omits this field if it is `None`, but expects it when it decodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    title: Option<String>,
}

impl Wire for Texts {}

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
enum Edit {
    Add(String),
    /// Adds a text of this many bytes.
    Fill(usize),
    Get(usize),
    SetTitle(Option<String>),
    Panic,
    /// Serde's encoding of this variant cannot be decoded.
    Styled {
        #[serde(skip_serializing_if = "Option::is_none")]
        colour: Option<String>,
    },
    /// This type needs a self-describing format, which the codec is not.
    Any(serde_json::Value),
}

impl Wire for Edit {}

impl StateMachine for Texts {
    type Command = Edit;
    type Output = String;

    fn apply(&mut self, _id: EntryId, edit: Edit) -> String {
        match edit {
            Edit::Add(text) => self.texts.push(text),
            Edit::Fill(len) => self.texts.push("x".repeat(len)),
            Edit::Get(nth) => return self.texts[nth].clone(),
            Edit::SetTitle(title) => self.title = title,
            Edit::Panic => panic!("this edit is not finished"),
            Edit::Styled { .. } | Edit::Any(_) => {}
        }
        self.texts.len().to_string()
    }

    fn snapshot(&self) -> Vec<u8> {
        codec::encode(self).expect("the texts can be encoded")
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        *self = codec::decode(snapshot).map_err(|error| RestoreError(error.to_string()))?;
        Ok(())
    }
}

/// `Texts` whose snapshot is written while more commands are applied.
#[derive(Default)]
struct Frozenly(Texts);

struct View(Texts);

impl Frozen for View {
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&codec::encode(&self.0).expect("the texts can be encoded"))
    }
}

impl StateMachine for Frozenly {
    type Command = Edit;
    type Output = String;

    fn apply(&mut self, id: EntryId, edit: Edit) -> String {
        self.0.apply(id, edit)
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.0.restore(snapshot)
    }

    fn freeze(&mut self, _current: Option<&Snapshot>, _room: Room) -> Option<Box<dyn Frozen>> {
        let Texts { texts, title } = &self.0;
        Some(Box::new(View(Texts { texts: texts.clone(), title: title.clone() })))
    }
}

/// A single node, which takes a snapshot after every few entries.
fn alone<M: StateMachine<Output: Wire>>(dir: &Path, machine: M) -> Result<Node<M>, StartError> {
    start(dir, machine, Some(200))
}

/// A single node, which takes a snapshot when its log reaches the given size, if one is given.
fn start<M: StateMachine<Output: Wire>>(
    dir: &Path,
    machine: M,
    snapshot_log_bytes: Option<u64>,
) -> Result<Node<M>, StartError> {
    let members = BTreeMap::from([(PeerId(1), "127.0.0.1:0".to_owned())]);
    let options = ReplicatedOptions { snapshot_log_bytes, timeout: LONG, ..Default::default() };
    Node::start(&SiteOptions::new(PeerId(1), members, dir), machine, options)
}

/// Waits until `is_done`, which must not take long.
fn wait(what: &str, mut is_done: impl FnMut() -> bool) {
    let deadline = Instant::now() + LONG;
    while !is_done() {
        assert!(Instant::now() < deadline, "{what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn texts_of(node: &Node<Texts>) -> Vec<usize> {
    node.read(|machine| machine.texts.iter().map(String::len).collect()).unwrap()
}

#[virtual_time::test]
fn bytes_that_no_state_machine_wrote_do_not_get_into_its_log() {
    let dir = tempfile::tempdir().unwrap();
    for round in 1..=2 {
        let node = alone(dir.path(), Texts::default()).unwrap();
        node.submit(&Edit::Add("a".to_owned())).unwrap();
        let before = node.status().last_index;
        let started = node.replicated().raft().start(*b"junk");
        assert!(!started.is_leader && node.status().last_index == before, "{started:?}");
        let refused = node.replicated().raft().snapshot(1, b"junk");
        assert_matches!(refused, Err(SnapshotError::StateMachine(_)));
        assert_eq!(texts_of(&node).len(), round);
    }
}

#[virtual_time::test]
fn a_command_that_cannot_be_decoded_is_refused_at_every_node() {
    let cluster = Cluster::<Texts>::start();
    let any = |text: &str| Edit::Any(serde_json::from_str(text).unwrap());
    for node in cluster.nodes.values() {
        for edit in [Edit::Styled { colour: None }, any("null"), any("[1, {\"a\": 2.5}]")] {
            let error = node.submit(&edit).expect_err("no node could read it");
            assert_matches!(error, SubmitError::Encode(_), "{edit:?}: {error}");
            assert!(!error.may_have_taken_effect() && !error.is_retry_useful());
            assert!(error.to_string().contains("skip_serializing_if"), "{error}");
        }
        node.submit(&Edit::Styled { colour: Some("red".to_owned()) }).unwrap();
    }
    let node = &cluster.nodes[&PeerId(1)];
    let (sender, answers) = std::sync::mpsc::channel();
    let leader = &cluster.nodes[&cluster.leader().0];
    let edits = [Edit::Add("a".to_owned()), any("1"), Edit::Add("b".to_owned())];
    leader
        .replicated()
        .submit_all_with(&edits, move |nth, answer| sender.send((nth, answer)).unwrap());
    let mut answers: Vec<_> = answers.iter().take(3).collect();
    answers.sort_by_key(|(nth, _)| *nth);
    assert_matches!(&answers[..], [(0, Ok(_)), (1, Err(SubmitError::Encode(_))), (2, Ok(_))]);
    assert_eq!(node.read(|machine| machine.texts.len()), Ok(2));
}

#[virtual_time::test]
fn a_state_may_be_larger_than_any_message() {
    // The first size exceeds the message limit for this state machine's type. The second exceeds
    // the limit for any message.
    for len in [3 << 20, 65 << 20] {
        let dir = tempfile::tempdir().unwrap();
        let node = alone(dir.path(), Texts::default()).unwrap();
        node.submit(&Edit::SetTitle(Some("title".to_owned()))).unwrap();
        node.submit(&Edit::Fill(len)).unwrap();
        let index = node.replicated().take_snapshot(LONG).unwrap();
        assert_eq!(node.status().first_index, index + 1);
        drop(node);
        assert_eq!(texts_of(&alone(dir.path(), Texts::default()).unwrap()), [len]);
    }
}

#[virtual_time::test]
fn a_state_that_could_not_be_restored_does_not_replace_the_log() {
    fn check<M: StateMachine<Command = Edit, Output = String> + Default>(texts: fn(&M) -> &Texts) {
        let dir = tempfile::tempdir().unwrap();
        let node = alone(dir.path(), M::default()).unwrap();
        for _ in 0..20 {
            node.submit(&Edit::Add("y".repeat(50))).unwrap();
        }
        assert_eq!(node.status().first_index, 1, "the log went, and the state is lost");
        drop(node);
        let node = alone(dir.path(), M::default()).unwrap();
        assert_eq!(node.read(move |machine| texts(machine).texts.len()), Ok(20));
        // With a title, the state can be decoded.
        node.submit(&Edit::SetTitle(Some("title".to_owned()))).unwrap();
        wait("no snapshot", || {
            node.submit(&Edit::Add("z".repeat(50))).unwrap();
            node.status().first_index > 1
        });
        drop(node);
        let node = alone(dir.path(), M::default()).unwrap();
        assert!(node.read(move |machine| texts(machine).texts.len()).unwrap() > 20);
    }
    check::<Texts>(|texts| texts);
    check::<Frozenly>(|machine| &machine.0);
}

#[virtual_time::test]
fn a_result_larger_than_the_message_limit_is_returned_at_every_node() {
    let cluster = Cluster::<Texts>::start();
    cluster.nodes[&PeerId(1)].submit(&Edit::Fill(5 << 20)).unwrap();
    for node in cluster.nodes.values() {
        assert_eq!(node.submit(&Edit::Get(0)).map(|text| text.len()), Ok(5 << 20));
    }
    let cluster = Cluster::<Once<Texts>>::start();
    cluster.nodes[&PeerId(1)].execute(Edit::Fill(5 << 20)).unwrap();
    for node in cluster.nodes.values() {
        assert_eq!(node.execute(Edit::Get(0)).unwrap().len(), 5 << 20);
    }
}

#[virtual_time::test]
fn whether_a_log_uses_the_once_wrapper_cannot_change_later() {
    for has_snapshot in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (plain, once) = (dir.path().join("plain"), dir.path().join("once"));
        let node = start(&plain, Texts::default(), None).unwrap();
        let other = start(&once, Once::new(Texts::default()), None).unwrap();
        let edit = || Edit::SetTitle(Some("title".to_owned()));
        node.submit(&edit()).unwrap();
        other.execute(edit()).unwrap();
        if has_snapshot {
            node.replicated().take_snapshot(LONG).unwrap();
            other.replicated().take_snapshot(LONG).unwrap();
        }
        drop((node, other));
        let refused = [
            alone(&plain, Once::new(Texts::default())).map(drop).expect_err("it has no numbers"),
            alone(&once, Texts::default()).map(drop).expect_err("it has numbers"),
        ];
        for error in refused.map(|error| error.to_string()) {
            assert!(error.contains("`Once`"), "{error}");
        }
        alone(&plain, Texts::default()).unwrap().submit(&Edit::Add(String::new())).unwrap();
        let node = alone(&once, Once::new(Texts::default())).unwrap();
        node.execute(Edit::Add(String::new())).unwrap();
    }
}

#[virtual_time::test]
fn a_node_whose_state_machine_panicked_can_be_dropped_and_says_why_it_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone(dir.path(), Texts::default()).unwrap();
    node.submit(&Edit::Add("a".to_owned())).unwrap();
    let error = node.submit(&Edit::Panic).unwrap_err();
    assert_matches!(error, SubmitError::Stopped { id: Some(_), .. }, "{error}");
    assert!(error.to_string().contains("this edit is not finished"), "{error}");
    let stopped = node.replicated().raft().stopped().expect("it has stopped").to_string();
    assert!(stopped.contains("this edit is not finished"), "{stopped}");
    node.stop();
    drop(node);
}

#[virtual_time::test]
fn a_node_that_loses_a_thread_of_its_network_stops_alone_and_names_the_thread() {
    let cluster = Cluster::<Texts>::start();
    let (leader, others) = cluster.settled();
    let node = &cluster.nodes[&leader];

    // A completion runs on a thread of the connection.
    let end = node.replicated().raft().end_to(others[0]).unwrap();
    wait("not connected", || end.is_connected());
    end.start(Method::urgent("No.Such"), Vec::new(), Completion::new(|_| panic!("on purpose")));
    wait("the node runs on", || node.replicated().raft().stopped().is_some());
    let stopped = node.replicated().raft().stopped().unwrap().0;
    assert!(stopped.starts_with(&format!("thread rpc{}-", leader.0)), "{stopped}");
    assert!(stopped.ends_with("panicked: on purpose"), "{stopped}");
    let error = node.submit(&Edit::Add("a".to_owned())).unwrap_err();
    assert_matches!(error, SubmitError::Stopped { .. }, "{error}");

    let other = &cluster.nodes[&others[0]];
    wait("no other leader", || other.replicated().leader().1.is_some_and(|now| now != leader));
    assert!(others.iter().all(|id| cluster.nodes[id].replicated().raft().stopped().is_none()));
}

#[virtual_time::test]
fn a_leader_that_removes_itself_reports_success() {
    for _ in 0..5 {
        let cluster = Cluster::<Texts>::start();
        let (leader, others) = cluster.settled();
        let change = Change::default().removing(leader);
        let configuration = cluster.nodes[&leader].change_membership(&change, LONG).unwrap();
        assert!(configuration.voters().iter().eq(&others), "{configuration}");
        assert!(configuration.is_retired(leader));
        // A command that is forwarded to the removed leader may get no answer.
        let other = &cluster.nodes[&others[0]];
        wait("no other leader", || other.replicated().leader().1.is_some_and(|now| now != leader));
        other.submit(&Edit::Add("a".to_owned())).unwrap();
    }
}
