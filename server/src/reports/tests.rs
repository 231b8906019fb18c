//! Rounds between two nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::never;
use oarlock_kvserver::{KV_STATUS, NodeRole, NodeStatus};
use oarlock_raft::PeerId;
use oarlock_rpc::{Completion, End, Method, codec};
use parking_lot::Mutex;

use super::message::{self, Sections};
use super::poller::{Consumers, Poller};
use crate::health::peers::Peers;
use crate::health::view::{Contact, FIRST, NodeReport};
use crate::tls::address::TlsAddress;
use oarlock_backup::schedule::rounds::{Round, Rounds};
use oarlock_backup::schedule::turn::{Activity, ScheduleState};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The health data of the other node's report.
const PLAIN_REPORT: &[u8] = br#"{"version":"0.5.0","slots":{"1":16384},"maxmemory":5}"#;

#[derive(Clone, Copy, Default)]
enum Behaviour {
    #[default]
    WithReport,
    WithoutReport,
}

/// Another node, which has the address `:7` and is making a backup.
#[derive(Default)]
struct OtherNode {
    behaviour: Mutex<Behaviour>,
    methods: Mutex<Vec<&'static str>>,
    /// While this is `Some`, the node leaves its calls here without an answer.
    held: Mutex<Option<Vec<(Method, Completion)>>>,
}

impl OtherNode {
    fn reply_to(&self, method: Method) -> Option<Vec<u8>> {
        match (*self.behaviour.lock(), method.name) {
            (_, name) if name == KV_STATUS.name => codec::encode(&status()).ok(),
            (Behaviour::WithoutReport, _) => None,
            (Behaviour::WithReport, "Node.Report") => {
                let backups =
                    Some(ScheduleState { activity: Activity::Working, ..ScheduleState::default() });
                let sections = Sections {
                    tls: TlsAddress(Some(":7".to_owned())),
                    backups,
                    archive: ScheduleState::default().archive,
                };
                Some(message::encode(&message::health_of(PLAIN_REPORT)?, &sections))
            }
            (_, name) => panic!("no node knows {name}"),
        }
    }
}

impl End for OtherNode {
    fn start(&self, method: Method, _: Vec<u8>, done: Completion) {
        self.methods.lock().push(method.name);
        match &mut *self.held.lock() {
            Some(held) => held.push((method, done)),
            None => done.complete(self.reply_to(method)),
        }
    }
}

fn status() -> NodeStatus {
    NodeStatus {
        id: PeerId(2),
        role: NodeRole::Follower,
        term: 1,
        leader: None,
        commit_index: 0,
        last_applied: 0,
        last_index: 0,
        first_index: 1,
        raft_state_bytes: 0,
        has_room: true,
        trouble: None,
        write_takes: Duration::ZERO,
        keys: 0,
        data_bytes: 0,
        sessions: 0,
        members: Vec::new(),
    }
}

/// Node 1, which asks the `other` node 2.
struct Pair {
    poller: Poller,
    rounds: Rounds,
    health: Peers,
    address: Arc<Mutex<Option<String>>>,
    other: Arc<OtherNode>,
}

impl Pair {
    fn new(behaviour: Behaviour) -> Self {
        let health = Peers::default();
        let address = Arc::<Mutex<_>>::default();
        let told = Arc::clone(&address);
        let tell = move |_: PeerId, TlsAddress(address)| *told.lock() = address;
        let tls = Some(Box::new(tell) as _);
        let poller = Poller::new(Consumers { health: health.clone(), tls });
        let other =
            Arc::new(OtherNode { behaviour: Mutex::new(behaviour), ..OtherNode::default() });
        Self { poller, rounds: Rounds::default(), health, address, other }
    }

    fn begin_round(&mut self) {
        self.other.methods.lock().clear();
        let ends = BTreeMap::from([(PeerId(2), Arc::clone(&self.other) as Arc<dyn End>)]);
        self.poller.begin_round(self.rounds.begin(), [(FIRST, ends)].into());
    }

    /// Makes a round in which every call ends at once.
    fn round(&mut self) -> Round {
        self.begin_round();
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let round = self.poller.finish_round(deadline, &never()).unwrap();
        assert!(Instant::now() < deadline, "the round has waited for a call that had ended");
        round
    }

    /// The methods that the last round has called.
    fn methods(&self) -> Vec<&'static str> {
        self.other.methods.lock().clone()
    }

    fn report(&self) -> Arc<NodeReport> {
        match self.health.contacts(Instant::now()).remove(&2) {
            Some(Contact::Answers(report)) => report,
            other => panic!("node 2 has not answered: {other:?}"),
        }
    }

    /// Runs a round, and checks that all consumers have received the other node's report in it.
    fn assert_round_tells_all(&mut self) {
        *self.address.lock() = None;
        let round = self.round();
        assert_eq!(round.schedule_states.get(&2).map(|it| it.activity), Some(Activity::Working));
        assert_eq!(self.address.lock().as_deref(), Some(":7"));
        assert_eq!((self.report().maxmemory, self.report().slots[&FIRST]), (5, 16384));
    }
}

#[virtual_time::test]
fn one_call_brings_all_sections() {
    let mut pair = Pair::new(Behaviour::WithReport);
    pair.assert_round_tells_all();
    pair.assert_round_tells_all();
    assert_eq!(pair.methods(), ["Node.Report"]);
}

#[virtual_time::test]
fn a_node_without_a_report_is_asked_for_its_status() {
    let mut pair = Pair::new(Behaviour::WithoutReport);
    assert!(pair.round().schedule_states.is_empty());
    assert_eq!(pair.methods(), ["Node.Report", KV_STATUS.name]);
    assert_eq!(pair.report().members[&FIRST].status, status());
}

#[virtual_time::test]
fn a_late_answer_counts_for_all_but_the_schedule() {
    let mut pair = Pair::new(Behaviour::WithReport);
    *pair.other.held.lock() = Some(Vec::new());
    pair.begin_round();
    pair.poller.finish_round(Instant::now(), &never()).unwrap();
    let late = pair.other.held.lock().replace(Vec::new()).unwrap();

    pair.begin_round();
    for (method, done) in late {
        done.complete(pair.other.reply_to(method));
    }
    let round = pair.poller.finish_round(Instant::now(), &never()).unwrap();
    assert!(round.schedule_states.is_empty(), "{round:?}");
    assert_eq!(pair.address.lock().as_deref(), Some(":7"));
    assert_eq!(pair.report().maxmemory, 5);
}

#[virtual_time::test]
fn a_round_that_is_under_way_does_not_serve_a_later_announcement() {
    let rounds = Rounds::default();
    let under_way = rounds.begin();
    let announced = rounds.last_begun();
    rounds.end(Round { number: under_way, ..Round::default() });
    assert!(rounds.wait_for_later(announced, Instant::now()).is_none());

    thread::scope(|scope| {
        let waiter =
            scope.spawn(|| rounds.wait_for_later(announced, Instant::now() + WAIT_TIMEOUT));
        rounds.requests().recv_timeout(WAIT_TIMEOUT).expect("the waiter requests a round");
        let number = rounds.begin();
        rounds.end(Round { number, ..Round::default() });
        assert_eq!(waiter.join().unwrap().map(|round| round.number), Some(number));
    });
}

#[virtual_time::test]
fn no_thread_waits_for_a_round_of_a_node_that_has_stopped() {
    let rounds = Rounds::default();
    let deadline = Instant::now() + WAIT_TIMEOUT;
    thread::scope(|scope| {
        let waiter = scope.spawn(|| rounds.wait_for_later(rounds.last_begun(), deadline));
        rounds.requests().recv_deadline(deadline).expect("the waiter requests a round");
        rounds.close();
        assert!(waiter.join().unwrap().is_none() && Instant::now() < deadline);
    });
}
