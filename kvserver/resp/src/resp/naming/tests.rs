//! The leader's rules, round by round. Node 1 leads term 5.

use super::chooser::UNFIT_ROUNDS_MAX;
use super::*;
use crate::resp::server_state::master::Naming;
use crate::resp::server_state::master::{Fitness, NamedMaster};

#[derive(Clone, Copy)]
enum Node {
    Answers(Fitness),
    Refuses,
    Hangs,
}

use Node::{Hangs, Refuses};
const FIT: Node = Node::Answers(Fitness::Fit);
const UNFIT: Node = Node::Answers(Fitness::Unfit);
const STOPPING: Node = Node::Answers(Fitness::Stopping);

struct Scene {
    chooser: Chooser,
    /// The naming that each node had before this term.
    known: [Option<Naming>; 3],
    /// The nodes that have left a notice unanswered.
    hanging: Vec<PeerId>,
}

fn naming(term: Term, node: u64) -> Naming {
    Naming { term, serial: 1, node: PeerId(node) }
}

impl Scene {
    fn knowing(known: [Option<Naming>; 3]) -> Self {
        Self { chooser: Chooser::new(PeerId(1), 5), known, hanging: Vec::new() }
    }

    fn with_master(node: u64) -> Self {
        let mut scene = Self::knowing([Some(naming(4, node)); 3]);
        assert_eq!(scene.round([FIT; 3]), Some(node));
        scene
    }

    fn due(&self) -> Vec<PeerId> {
        let nodes = (1..=3).map(PeerId);
        nodes.filter(|node| self.chooser.is_due(*node) && !self.hanging.contains(node)).collect()
    }

    /// Returns the master after the round.
    fn round(&mut self, nodes: [Node; 3]) -> Option<u64> {
        self.chooser.begin_round(&[1, 2, 3].map(PeerId).into(), 2);
        while let due @ [_, ..] = &*self.due() {
            for &node in due {
                self.chooser.on_sent(node);
                let nth = node.0 as usize - 1;
                let naming = self.known[nth];
                match nodes[nth] {
                    Node::Answers(fitness) => {
                        let candidacy = Candidacy { fitness, naming, ..Candidacy::default() };
                        self.chooser.on_reply(node, Some(&candidacy));
                    }
                    Refuses => self.chooser.on_reply(node, None),
                    Hangs => self.hanging.push(node),
                }
            }
        }
        self.chooser.decision().naming.map(|naming| naming.node.0)
    }
}

#[test]
fn the_first_master_is_the_leader_if_that_is_fit() {
    assert_eq!(Scene::knowing([None; 3]).round([FIT; 3]), Some(1));
    assert_eq!(Scene::knowing([None; 3]).round([UNFIT, UNFIT, FIT]), Some(3));
}

#[test]
fn a_new_leader_keeps_the_latest_master_that_any_node_knows_unless_that_is_dead() {
    let known = [Some(naming(3, 2)), None, Some(naming(4, 3))];
    assert_eq!(Scene::knowing(known).round([FIT; 3]), Some(3));
    assert_eq!(Scene::knowing([Some(naming(4, 2)); 3]).round([FIT, Refuses, FIT]), Some(1));
}

#[test]
fn a_dead_master_is_replaced_at_once_and_is_not_named_again_when_it_returns() {
    let mut scene = Scene::with_master(2);
    assert_eq!(scene.round([FIT, Refuses, FIT]), Some(1));
    assert_eq!(scene.round([FIT; 3]), Some(1));
}

#[test]
fn a_partitioned_leader_does_not_consider_the_master_dead() {
    for third in [Refuses, Hangs] {
        assert_eq!(Scene::with_master(2).round([FIT, Refuses, third]), Some(2));
    }
}

#[test]
fn a_master_that_lags_or_hangs_is_replaced_only_if_that_lasts() {
    for fault in [UNFIT, Hangs] {
        let mut scene = Scene::with_master(2);
        for second in [UNFIT, FIT, fault] {
            for _ in 0..UNFIT_ROUNDS_MAX - 1 {
                assert_eq!(scene.round([FIT, second, FIT]), Some(2));
            }
        }
        let later = [(); 3].map(|()| scene.round([FIT, fault, FIT]));
        assert_eq!(later[2], Some(1));
    }
}

#[test]
fn a_master_that_stops_gets_notice_a_round_before_another_is_named() {
    let mut scene = Scene::with_master(2);
    assert_eq!(scene.round([FIT, STOPPING, FIT]), Some(2));
    assert!(scene.chooser.decision().is_ending);
    assert_eq!(scene.round([FIT, STOPPING, FIT]), Some(1));
    assert!(!scene.chooser.decision().is_ending);
}

#[test]
fn a_node_ignores_an_earlier_leader_and_withholds_jobs_from_its_notice_on() {
    let master = NamedMaster::default();
    master.join(PeerId(2), None);
    let now = Instant::now();
    let tell = |naming, is_ending| {
        let mut notice = Notice::default();
        notice.decision = Decision { naming: Some(naming), is_ending };
        let mut announced = None;
        master.take_notice(notice, now, |event| announced = Some(event));
        (announced, master.ousted_at().is_some())
    };
    assert_eq!(tell(naming(4, 2), false), (None, false));
    assert_eq!(tell(naming(3, 1), false), (None, false));
    assert_eq!(tell(naming(5, 2), true), (None, true));
    assert_eq!(
        tell(naming(6, 3), false),
        (Some(SentinelEvent::Switch { from: PeerId(2), to: PeerId(3) }), true)
    );
}
