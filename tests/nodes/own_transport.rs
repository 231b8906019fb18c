//! Nodes on a transport of the test's own, which can lose chosen calls and replies.

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use oarlock::rpc::{Completion, End, Method};
use oarlock::storage::MemoryPersister;
use oarlock::{
    Change, ChangeError, Cluster, Configuration, ExecuteError, InDoubt, Node, Once, PeerId, Peers,
    ReadError, ReplicatedOptions, StateMachine, SubmitError, Wire, codec,
};
use oarlock_labrpc::Network;
use oarlock_processes::wait_for;
use parking_lot::Mutex;

use super::Change::Put;
use super::{Account, LONG};

const VOTER: PeerId = PeerId(1);
const LEARNER: PeerId = PeerId(2);
const SPARE: PeerId = PeerId(3);

/// What happens to forwarded commands.
#[derive(Clone, Copy)]
enum Loss {
    Call,
    Reply,
}

struct LossyEnd(Arc<dyn End>, Arc<Mutex<Option<Loss>>>);

impl End for LossyEnd {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        let loss = self.1.lock().filter(|_| method.name == "Machine.Submit");
        match loss {
            None => self.0.start(method, args, done),
            Some(Loss::Reply) => self.0.start(method, args, Completion::new(|_| drop(done))),
            Some(Loss::Call) => {}
        }
    }
}

/// Three nodes: the only voter, which therefore always leads; a learner; and a node that is not yet
/// a member.
struct Nodes<M: StateMachine> {
    all: BTreeMap<PeerId, Node<M>>,
    loss: Arc<Mutex<Option<Loss>>>,
    _network: Network,
}

fn start<M: StateMachine<Output: Wire> + Default>() -> Nodes<M> {
    let network = Network::new(1);
    let loss = Arc::default();
    let ends: Peers = [VOTER, LEARNER, SPARE]
        .map(|id| {
            let end = LossyEnd(network.make_end(id), Arc::clone(&loss));
            network.connect(id, id);
            network.enable(id, true);
            (id, Arc::new(end) as _)
        })
        .into();

    let all = BTreeMap::from([VOTER, LEARNER, SPARE].map(|id| {
        let initial = Configuration::of_voters((id == VOTER).then_some(id));
        let cluster = Cluster { initial, connect: Arc::new(ends.clone()) };
        let options = ReplicatedOptions { timeout: LONG, ..ReplicatedOptions::default() };
        let node =
            Node::start_on(id, cluster, Box::new(MemoryPersister::new()), M::default(), options)
                .unwrap();
        network.add_server(id, node.service());
        (id, node)
    }));
    all[&VOTER].add_learner(LEARNER, "second", LONG).unwrap();
    all[&LEARNER].read(|_| ()).unwrap();
    Nodes { all, loss, _network: network }
}

fn soon() -> Instant {
    Instant::now() + Duration::from_millis(100)
}

#[virtual_time::test]
fn a_learner_forwards_commands_and_reads_with_callbacks_too() {
    let Nodes { all, loss, .. } = &start::<Account>();
    let submit = |id| {
        let (sender, result) = mpsc::channel();
        all[&id].submit_anywhere_with(&Put(1), move |output| sender.send(output).unwrap());
        result.recv_timeout(LONG).unwrap()
    };
    let read = |id| {
        let (sender, result) = mpsc::channel();
        all[&id].read_anywhere_with(move |account| sender.send(account.map(|it| it.0)).unwrap());
        result.recv_timeout(LONG).unwrap()
    };

    assert_eq!(all[&LEARNER].submit(&Put(1)), Ok(Ok(1)));
    assert_eq!((submit(LEARNER), read(VOTER)), (Ok(Ok(2)), Ok(2)));
    assert_eq!((submit(VOTER), read(LEARNER)), (Ok(Ok(3)), Ok(3)));
    assert_eq!(submit(SPARE), Err(SubmitError::NotLeader { leader: None }));
    *loss.lock() = Some(Loss::Reply);
    assert_eq!((submit(LEARNER), read(LEARNER)), (Err(SubmitError::Unknown { id: None }), Ok(4)));
}

#[virtual_time::test]
fn a_learner_votes_only_once_a_change_adds_it() {
    let Nodes { all, .. } = &start::<Account>();
    let asked = &all[&LEARNER];
    for _ in 0..2 {
        assert_eq!(
            asked.add_learner(SPARE, "third", LONG).unwrap().to_string(),
            "{1} learners {2,3}"
        );
    }
    for (id, address) in [(SPARE, "elsewhere"), (VOTER, "first")] {
        assert_matches!(
            asked.add_learner(id, address, LONG),
            Err(ChangeError::OtherAddress { .. })
        );
    }

    let promoted = asked.change_membership(&Change::default().adding(SPARE, "third"), LONG);
    assert_eq!(promoted.unwrap().to_string(), "{1,3} learners {2}");
    let removed = all[&SPARE].change_membership(&Change::default().removing(LEARNER), LONG);
    assert_eq!(removed.unwrap().to_string(), "{1,3}");
}

#[virtual_time::test]
fn a_stale_read_needs_no_majority() {
    let Nodes { all, .. } = &start::<Account>();
    let learner = &all[&LEARNER];
    learner.submit(&Put(7)).unwrap().unwrap();
    assert_eq!(learner.read(|account| account.0), Ok(7));

    all[&VOTER].stop();
    assert_eq!(learner.read_until(|account| account.0, soon()), Err(ReadError::TimedOut));
    assert_eq!(learner.read_stale(|account| account.0), Ok(7));
    assert_matches!(all[&VOTER].read_stale(|_| ()), Err(ReadError::Stopped(_)));
}

#[virtual_time::test]
fn a_command_with_an_unknown_outcome_can_be_retried_at_any_node_and_takes_effect_once() {
    // More commands than a node may have in flight.
    const LATER: u64 = 1100;
    for (lost, early) in [(Loss::Reply, 5), (Loss::Call, 0)] {
        let Nodes { all, loss, .. } = &start::<Once<Account>>();
        let learner = &all[&LEARNER];
        *loss.lock() = Some(lost);
        let Err(ExecuteError::InDoubt(in_doubt)) = learner.execute_until(Put(5), soon()) else {
            panic!("no answer has come");
        };
        let saved = codec::encode(&in_doubt).unwrap();
        let in_doubt = || codec::decode::<InDoubt<_>>(&saved).unwrap();
        assert_matches!(
            all[&SPARE].repeat_until(in_doubt(), soon()),
            Err(ExecuteError::InDoubt(_))
        );
        wait_for("the first attempt", || (learner.read(|it| it.0) == Ok(early)).then_some(()));

        *loss.lock() = None;
        for _ in 0..LATER {
            learner.execute(Put(1)).unwrap().unwrap();
        }
        let answer = if early > 0 { early } else { LATER + 5 };
        for id in [VOTER, LEARNER] {
            assert_eq!(all[&id].repeat(in_doubt()).unwrap(), Ok(answer));
        }
        assert_eq!(learner.read(|account| account.0), Ok(LATER + 5));
        assert_matches!(
            all[&SPARE].execute_until(Put(1), soon()),
            Err(ExecuteError::NotExecuted(_))
        );
    }
}
