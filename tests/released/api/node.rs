//! Tests clusters of `Node`s in the way that programs use them: commands and reads at any node,
//! exactly-once execution, and membership changes. Also tests a `Site` that serves a custom RPC
//! service next to Raft's.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock::raft::{ChangeState, HandOverError, Holdings};
use oarlock::rpc::Router;
use oarlock::rpc::tcp::Secret;
use oarlock::storage::DiskPersister;
use oarlock::{
    Change, ChangeError, Node, Numbers, Once, PeerId, PeerStatus, Raft, ReadError, Replicated,
    Site, SiteListener, SiteOptions, StartError, StateMachine, SubmitError, cluster_id_of, listen,
};

use super::machine::{Command, Machine, options};
use super::rpc::{Echo, SAY};
use super::{Outcome, address, soon};

fn addresses(ids: std::ops::RangeInclusive<u64>) -> BTreeMap<PeerId, String> {
    ids.map(|id| (PeerId(id), address(id as u16))).collect()
}

/// Checks that a follower refuses to transfer leadership, and that the leader transfers it. Returns the new leader. On
/// a busy machine an election can intervene, which shows as a higher term.
fn hand_over_once<M: StateMachine>(
    nodes: &BTreeMap<PeerId, Node<M>>,
) -> Result<PeerId, HandOverError> {
    let deadline = soon();
    loop {
        let leader = leader_of(nodes);
        let before = nodes[&leader].leader();
        let (_, follower) = nodes.iter().find(|(id, _)| **id != leader).expect("there are two");
        let refusal = follower.hand_over(soon() - Instant::now());
        let is_refused = matches!(refusal, Err(HandOverError::NotLeader { leader: _ }));

        match nodes[&leader].hand_over(Duration::from_secs(5)) {
            Ok(next) if is_refused => {
                assert_ne!(next, leader);
                return Ok(next);
            }
            _ if nodes[&leader].leader() != before && Instant::now() < deadline => {}
            outcome => return outcome.inspect(|_| panic!("a follower has answered {refusal:?}")),
        }
    }
}

/// Waits until all nodes know the leader, and returns it.
fn leader_of<M: StateMachine>(nodes: &BTreeMap<PeerId, Node<M>>) -> PeerId {
    let deadline = soon();
    loop {
        let known: Vec<_> = nodes.values().map(|node| node.leader()).collect();
        if let (Some(leader), true) = (known[0].1, known.iter().all(|one| *one == known[0])) {
            return leader;
        }
        assert!(Instant::now() < deadline, "no leader: {known:?}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

pub(crate) fn run(dir: &Path) -> Outcome {
    let secret: Secret = "0123456789abcdef".repeat(4).parse()?;
    let mut nodes = BTreeMap::new();
    for id in (1..=3).map(PeerId) {
        let mut site = SiteOptions::new(id, addresses(1..=3), dir.join(id.to_string()));
        site.secret = Some(secret.clone());
        site.segment_bytes = Some(1 << 20);
        site.cluster_id = Some(cluster_id_of(b"the API"));
        site.listen_host = Some("127.0.0.1".to_owned());
        nodes.insert(id, Node::start(&site, Once::new(Machine::default()), options())?);
    }
    let leader = leader_of(&nodes);
    let follower = nodes.keys().copied().find(|id| *id != leader).expect("there are two");
    for (n, node) in nodes.values().enumerate() {
        assert_eq!(node.submit_once(Command::Add(1))?, 2 * n as u64 + 1);
        assert_eq!(node.submit_once_until(Command::Add(1), soon())?, 2 * n as u64 + 2);
        assert_eq!(node.read(move |machine| machine.state.total)?, 2 * n as u64 + 2);
        assert_eq!(node.read_until(|machine| machine.state.notes.len(), soon())?, 0);
    }
    // A request with a manually assigned sequence number, submitted at a follower.
    let (numbers, node) = (Numbers::default(), &nodes[&follower]);
    let applied = || node.status().last_applied;
    let (number, numbered) = numbers.number(Command::Add(1), applied, soon()).expect("none waits");
    assert_eq!(node.submit(&numbered)?, Ok(7));
    assert_eq!(node.submit_until(&numbered, soon())?, Ok(7), "once");
    drop(number);
    assert_eq!(numbered.into_command(), Command::Add(1));

    let next = hand_over_once(&nodes)?;
    assert_eq!(nodes[&next].submit_once(Command::Add(1))?, 8);
    let deadline = soon();
    let peers: Vec<PeerStatus> = loop {
        let status = nodes[&next].status();
        if status.peers.iter().all(|peer| peer.match_index == status.last_index)
            || Instant::now() > deadline
        {
            break status.peers;
        }
    };
    assert!(
        peers.len() == 2
            && peers
                .iter()
                .all(|peer| peer.last_contact < Duration::from_secs(5) && peer.id != next)
    );
    a_raft(nodes[&next].raft())?;

    // A node whose address is not in the list of members is refused, and so is an address that is in use.
    let stranger = SiteOptions::new(PeerId(9), addresses(1..=3), dir.join("9"));
    assert!(matches!(
        Node::start(&stranger, Machine::default(), options()),
        Err(StartError::Members(_))
    ));
    let twin = SiteOptions::new(PeerId(1), addresses(1..=3), dir.join("twin"));
    let twin = Node::start(&twin, Machine::default(), options());
    assert!(matches!(twin, Err(StartError::Listen { address: _, reason: _ })));
    assert!(listen(&address(8), None)?.local_addr()?.ip().is_loopback());

    nodes[&next].stop();
    assert!(nodes[&next].raft().stop_signal().recv().is_err());
    let survivor = nodes.iter().find(|(id, _)| **id != next).expect("two are left").1;
    assert_eq!(survivor.submit_once(Command::Add(1))?, 9);
    drop(nodes);
    Ok(())
}

fn a_raft(raft: &Raft) -> Outcome {
    assert_eq!((raft.ends().len(), raft.stopped()), (2, None));
    let configuration = raft.configuration();
    let ids = [1, 2, 3].map(PeerId);
    assert!(ids.iter().all(|&id| configuration.is_voter(id) && configuration.is_member(id)));
    assert!(
        !configuration.is_learner(ids[0])
            && !configuration.is_retired(ids[0])
            && !configuration.is_joint()
    );
    assert!(configuration.voters().len() == 3 && configuration.outgoing().is_empty());
    assert!(
        configuration.learners().is_empty()
            && configuration.retired().is_empty()
            && configuration.members().len() == 3
    );
    assert_eq!(configuration.address(ids[0]), Some(&*address(1)));
    assert!(
        configuration.has_majority(|id| id.0 < 3) && configuration.majority_value(|id| id.0) == 2
    );
    assert_eq!(configuration.to_string(), "{1,2,3}");
    let deadline = soon();
    let Holdings { current_term, snapshot, entries } = loop {
        if let Some(holdings) = raft.holdings(1)? {
            break holdings;
        }
        assert!(Instant::now() < deadline, "no holdings");
    };
    assert!(current_term > 0 && (snapshot.is_some() || !entries.is_empty()));
    Ok(())
}

/// A node joins a single-node cluster, and the first node leaves.
pub(crate) fn members(dir: &Path) -> Outcome {
    let first = SiteOptions::new(PeerId(1), addresses(1..=1), dir.join("1"));
    let node = Node::start(&first, Machine::default(), options())?;
    node.submit(&Command::Add(5))?;
    let identity = DiskPersister::read_identity(&first.dir)?.expect("it runs");
    let mut second = SiteOptions::new(PeerId(2), addresses(2..=2), dir.join("2"));
    second.joins = true;
    assert!(matches!(
        Node::start(&second, Machine::default(), options()),
        Err(StartError::Members(_))
    ));
    second.cluster_id = Some(identity.cluster_id);
    let other = Node::start(&second, Machine::default(), options())?;
    let change = Change::default().adding(PeerId(2), address(2));
    assert!(!matches!(node.raft().pursue_change(&change), Err(ChangeError::Retired { .. })));
    assert!(node.change_membership(&change, Duration::from_secs(10))?.is_voter(PeerId(2)));
    assert!(matches!(node.raft().pursue_change(&change), Ok(ChangeState::Done(_))));
    assert_eq!(other.submit(&Command::Add(1))?, 6);
    assert!(node.raft().end_to(PeerId(2)).is_some());
    let moved = Change::default().relocating(PeerId(2), format!("{}/{}", address(2), address(7)));
    node.raft().change_membership(&moved, Duration::from_secs(10))?;

    // A leader that removes itself gets `NotLeader` or `Stopped`, although the removal has succeeded.
    assert_eq!(node.raft().hand_over(Duration::from_secs(5))?, PeerId(2));
    let gone =
        other.change_membership(&Change::default().removing(PeerId(1)), Duration::from_secs(10))?;
    assert!(gone.is_retired(PeerId(1)));
    assert!(node.raft().stop_signal().recv().is_err());
    assert_eq!(node.raft().stopped(), Some(oarlock::Stopped::removed()));
    assert_eq!(other.read(|machine| machine.state.total)?, 6);
    let back = other.change_membership(
        &Change::default().adding(PeerId(1), address(1)),
        Duration::from_secs(5),
    );
    assert!(matches!(back, Err(ChangeError::Retired { id: PeerId(1) })));
    drop((node, other));
    a_site(&dir.join("site"))
}

/// A state machine whose results cannot be sent over the network. The test also runs a custom RPC
/// service on Raft's connections.
struct Local(Vec<Arc<str>>);

impl StateMachine for Local {
    type Command = String;
    type Output = Arc<str>;

    fn apply(&mut self, _id: oarlock::EntryId, command: String) -> Arc<str> {
        self.0.push(command.into());
        Arc::clone(&self.0[self.0.len() - 1])
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.join("\n").into_bytes()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), oarlock::RestoreError> {
        let text = std::str::from_utf8(snapshot)
            .map_err(|error| oarlock::RestoreError(error.to_string()))?;
        self.0 = text.lines().map(Arc::from).collect();
        Ok(())
    }
}

fn a_site(dir: &Path) -> Outcome {
    let mut peers = BTreeMap::new();
    for id in (1..=2).map(PeerId) {
        let options = SiteOptions::new(id, addresses(1..=2), dir.join(id.to_string()));
        let site = Site::prepare(&options)?;
        assert_eq!((site.identity.node_id, site.cluster.initial.voters().len()), (id.0, 2));
        assert_eq!(site.persister.identity().node_id, id.0);
        let (cluster, persister, listener): (_, _, SiteListener) = site.split();
        let peer = Replicated::open_in(
            id,
            cluster,
            Box::new(persister),
            Local(Vec::new()),
            super::machine::options(),
        )?;
        let services = Router::new().with("Raft", peer.service()).with("Echo", Arc::new(Echo));
        assert_eq!(listener.identity().node_id, id.0);
        let server = listener.serve(Arc::new(services))?;
        peers.insert(id, (peer, server));
    }
    let deadline = soon();
    loop {
        let (peer, _) = &peers[&PeerId(1)];
        let (_, leader) = peer.wait_for_leader((0, None), deadline);
        match peers[&leader.expect("one of two")].0.submit(&"hello".to_owned()) {
            Ok(answer) => break assert_eq!(&*answer, "hello"),
            Err(SubmitError::NotLeader { leader: _ }) => assert!(Instant::now() < deadline),
            Err(error) => return Err(error.into()),
        }
    }
    let end = peers[&PeerId(1)].0.raft().end_to(PeerId(2)).expect("a member");
    assert_eq!(end.call(SAY, vec![8]).wait(), Some(vec![8]));
    let read: Vec<Result<usize, ReadError>> =
        peers.values().map(|(peer, _)| peer.read(|local| local.0.len())).collect();
    assert!(read.contains(&Ok(1)), "{read:?}");
    for (peer, server) in peers.into_values() {
        server.shutdown();
        peer.kill();
    }
    Ok(())
}
