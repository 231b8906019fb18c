//! Tests of the rule for raising the feature level, and of complete nodes with different levels on the simulated
//! network.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use oarlock_keyspace::{Answer, Level, Op, OpError};
use oarlock_labrpc::Network;
use oarlock_raft::{Change, Cluster, Configuration, Options, PeerId};
use oarlock_rpc::End;
use oarlock_rpc::codec::{self, assert_encoded};
use oarlock_storage::{MemoryPersister, Persister as _};

use super::manager::{LevelManager, LevelSource};
use super::report::LevelReport;
use super::round::LevelRound;
use crate::server::tests::{append, get, text};
use crate::server::{KvOptions, KvServer};
use crate::service::clerk::Clerk;
use crate::service::messages::Request;

const TERM: u64 = 7;
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// A round in which the members 1, 2, … have answered with `offers`.
fn round_with(offers: &[u32]) -> LevelRound {
    let mut round = LevelRound::begin(TERM, Duration::ZERO);
    for (member, &offer) in (1..).zip(offers) {
        round.hear(PeerId(member), Level::new(offer));
    }
    round
}

fn voters(count: u64) -> Configuration {
    Configuration::of_voters((1..=count).map(PeerId))
}

#[virtual_time::test]
fn a_store_in_use_knows_its_own_hold_before_the_first_round() {
    let machine = crate::KvMachine::default();
    machine.gauges().sessions.store(1, std::sync::atomic::Ordering::Relaxed);
    let check = |hold| {
        LevelManager::new(PeerId(1), LevelSource::Offers { hold }, Level::ONE, &machine)
            .check(Level::TWO)
    };
    assert!(check(Some(Level::ONE)).is_err());
    assert_eq!(check(None), Ok(()));
}

#[virtual_time::test]
fn the_level_rises_to_the_lowest_offer_and_a_missing_reply_counts_as_level_one() {
    let decide = |offers: &[u32], current| {
        round_with(offers).decide(Some(TERM), &voters(3), current, Duration::ZERO)
    };
    assert_eq!(decide(&[2, 9, 2], Level::ONE), Some(Level::TWO));
    assert_eq!(decide(&[99, 99, 99], Level::ONE), Some(Level::HIGHEST));
    assert_eq!(decide(&[2, 1, 2], Level::ONE), None);
    assert_eq!(decide(&[2, 2], Level::ONE), None);
    assert_eq!(decide(&[2, 2, 2, 1], Level::ONE), Some(Level::TWO), "node 4 has left");
    assert_eq!(decide(&[2, 2, 2], Level::TWO), None);
}

#[virtual_time::test]
fn a_round_that_is_old_or_of_another_term_decides_nothing() {
    let decide = |leads_in, now| round_with(&[2]).decide(leads_in, &voters(1), Level::ONE, now);
    assert_eq!(decide(Some(TERM), LevelRound::AGE_MAX), Some(Level::TWO));
    assert_eq!(decide(Some(TERM), LevelRound::AGE_MAX + Duration::from_millis(1)), None);
    assert_eq!(decide(Some(TERM + 1), Duration::ZERO), None);
    assert_eq!(decide(None, Duration::ZERO), None);
}

#[virtual_time::test]
fn excusing_a_member_does_not_override_the_level_that_it_has_offered() {
    let mut round = round_with(&[2, 1]);
    round.excuse(PeerId(2));
    assert_eq!(round.decide(Some(TERM), &voters(2), Level::ONE, Duration::ZERO), None);
}

/// Nodes of later releases must be able to read a report.
#[virtual_time::test]
fn a_report_is_encoded_as_it_always_was() {
    let mut report = LevelReport::new(Some(Level::TWO), Level::ONE);
    report.version = "0.1.0".to_owned();
    report.highest = Level::ONE;
    assert_encoded(&report, "0105(7)302e312e3001(3)0102(3)01(3)");
}

/// How a node is started.
#[derive(Clone, Copy, PartialEq)]
enum Build {
    New,
    /// Holds level 1, and serves at that level.
    Holding,
    /// Asks to hold level 1, but serves only at [`Level::OLDEST_SERVED`] and above.
    Current,
    Down,
}

/// Nodes that are numbered from 1. Only node 1 campaigns.
struct Nodes {
    network: Network,
    servers: Vec<Option<KvServer>>,
    persisters: Vec<MemoryPersister>,
}

impl Nodes {
    fn start(builds: &[Build]) -> Self {
        let servers = builds.iter().map(|_| None).collect();
        let persisters = builds.iter().map(|_| MemoryPersister::new()).collect();
        let mut nodes = Self { network: Network::new(7), servers, persisters };
        for (nth, &build) in builds.iter().enumerate().rev() {
            nodes.restart(nth + 1, build);
        }
        nodes
    }

    fn end_to(&self, id: usize) -> Arc<dyn End> {
        let name = fastrand::u64(..).to_string();
        let end = self.network.make_end(&*name);
        self.network.connect(&*name, id);
        self.network.enable(&*name, true);
        end
    }

    fn restart(&mut self, id: usize, build: Build) {
        self.network.delete_server(id);
        self.servers[id - 1] = None;
        if build == Build::Down {
            return;
        }

        // Node 4 can be reached, but is no member.
        let me = PeerId(id as u64);
        let peers = (1..=4).map(|other| (PeerId(other as u64), self.end_to(other))).collect();
        let initial = voters(self.servers.len() as u64);
        let cluster = Cluster { initial, ..Cluster::of(me, peers) };

        let timeout_max = if id == 1 { Duration::from_millis(350) } else { 100_000 * WAIT_TIMEOUT };
        let election_timeout = Duration::from_millis(300)..=timeout_max;
        let raft = Options { election_timeout, seed: 1, ..Options::default() };
        let options = KvOptions {
            raft,
            request_timeout: WAIT_TIMEOUT,
            hold_level: (build != Build::New).then_some(Level::ONE),
            oldest_served: if build == Build::Current { Level::OLDEST_SERVED } else { Level::ONE },
            ..KvOptions::default()
        };

        self.persisters[id - 1] = self.persisters[id - 1].copy();
        let persister = Box::new(self.persisters[id - 1].clone());
        let server = KvServer::open(me, cluster, persister, options).unwrap();
        self.network.add_server(id, Arc::new(server.services()));
        self.servers[id - 1] = Some(server);
    }

    fn node(&self, id: usize) -> &KvServer {
        self.servers[id - 1].as_ref().unwrap()
    }

    /// Writes at node 1, and returns the level by which the write was executed.
    fn level_of_a_write(&self) -> Level {
        let (tell, told) = std::sync::mpsc::channel();
        let client = self.node(1).client();
        self.node(1).client().execute_with(append("k", "x"), move |result| {
            _ = tell.send(result.map(|_| client.level_report().level));
        });
        told.recv().unwrap().unwrap()
    }

    /// Waits until node 1 refuses level 2 with a message that has `words`.
    fn wait_for_refusal(&self, words: &str) {
        let client = self.node(1).client();
        wait_for(words, || client.check_level(Level::TWO).is_err_and(|why| why.contains(words)));
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.servers.clear();
        self.network.shutdown();
    }
}

#[track_caller]
#[expect(clippy::disallowed_methods, reason = "nothing notifies a test of a round's end")]
fn wait_for(what: &str, is_reached: impl Fn() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !is_reached() {
        assert!(Instant::now() < deadline, "not in time: {what}");
        thread::sleep(Duration::from_millis(5));
    }
}

#[virtual_time::test]
fn the_first_request_to_a_new_store_is_executed_at_the_highest_level() {
    use Build::{Down, New};
    for builds in [&[New][..], &[New, New, New], &[New, New, Down]] {
        assert_eq!(Nodes::start(builds).level_of_a_write(), Level::HIGHEST);
    }
}

#[virtual_time::test]
fn the_level_rises_only_when_no_member_is_holding_or_down() {
    let mut nodes = Nodes::start(&[Build::New, Build::New, Build::Holding]);
    assert_eq!(nodes.level_of_a_write(), Level::ONE);
    nodes.wait_for_refusal("level 1, not yet at 2: node 3 holds level 1");

    // Node 2 has offered level 2 in earlier rounds, which must not count.
    nodes.restart(2, Build::Down);
    nodes.restart(3, Build::New);
    nodes.wait_for_refusal("2: node 2 does not answer");
    nodes.restart(2, Build::Holding);
    nodes.wait_for_refusal("2: node 2 holds level 1");
    assert_eq!(nodes.level_of_a_write(), Level::ONE);

    nodes.restart(2, Build::New);
    wait_for("all rise", || (1..=3).all(|id| nodes.node(id).level() == Level::HIGHEST));
    assert_eq!(nodes.node(3).client().check_level(Level::HIGHEST), Ok(()));
}

#[virtual_time::test]
fn a_store_of_a_lower_level_rises_before_its_first_request_even_if_a_member_is_down() {
    let mut nodes = Nodes::start(&[Build::Holding; 3]);
    assert_eq!(nodes.level_of_a_write(), Level::ONE);
    (1..=3).for_each(|id| nodes.restart(id, Build::Down));
    nodes.restart(2, Build::Current);
    nodes.restart(1, Build::Current);

    // A clerk does not know the level, so only the leader can delay its request.
    Clerk::new(vec![nodes.end_to(1)]).append("k", "y");
    let entries = nodes.persisters[0].copy().load().entries;
    let requests = entries.iter().filter_map(|it| codec::decode::<Request>(&it.data).ok());
    let ops: Vec<Op> = requests.flat_map(|request| request.ops).collect();
    let position = |op: &Op| ops.iter().position(|it| it == op).unwrap();
    let raise = Request::raise_level(Level::OLDEST_SERVED).ops;
    assert!(position(&raise[0]) < position(&append("k", "y")[0]), "{ops:?}");
    assert_eq!(text(&nodes.node(2).client().execute(get("k")).unwrap()[0]), "xy");
}

#[virtual_time::test]
fn a_learner_that_does_not_reply_prevents_a_raise_of_the_level() {
    let mut nodes = Nodes::start(&[Build::Holding]);
    assert_eq!(nodes.level_of_a_write(), Level::ONE);
    let add = Change::default().adding(PeerId(4), "");
    nodes.node(1).replicated().raft().pursue_change(&add).unwrap();
    nodes.level_of_a_write();

    nodes.restart(1, Build::New);
    nodes.wait_for_refusal("2: node 4 does not answer");
    assert_eq!(nodes.level_of_a_write(), Level::ONE);
}

#[virtual_time::test]
fn a_client_cannot_raise_the_level() {
    let nodes = Nodes::start(&[Build::Holding]);
    let mut clerk = Clerk::new(vec![nodes.end_to(1)]);
    clerk.put("k", "x");
    let client = nodes.node(1).client();
    let last_index = client.status().last_index;

    let raise: Vec<Op> = Request::raise_level(Level::TWO).ops;
    let refused = Answer::Error(OpError::LeaderOnly);
    assert_eq!(client.execute(raise.clone()).unwrap()[0], refused);
    let answers =
        clerk.execute_until([append("k", "y"), raise].concat(), Instant::now() + WAIT_TIMEOUT);
    assert_eq!(*answers.unwrap(), [refused.clone(), refused]);

    assert_eq!(text(&client.execute(get("k")).unwrap()[0]), "x");
    assert_eq!((nodes.node(1).level(), client.status().last_index), (Level::ONE, last_index));
}
