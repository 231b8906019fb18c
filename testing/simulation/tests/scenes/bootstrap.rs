//! The founding of a cluster, whose leader is cut off at every step.
//!
//! Peers exchange messages with their cards here, one at a time, in the order in which they were sent. Disks are quick.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use oarlock_storage::{HardState, Recovered, StorageId};

use crate::configuration::Configuration;
use crate::mutation::AfterDurable;
use crate::options::Options;
use crate::peer_header::PeerHeader;
use crate::rules::elected::write;
use crate::rules::{Due, HealthIssue, Outgoing, Rules};
use crate::types::{Index, PeerId, Term};

/// How long the others may take to go on without the leader: two elections, and two waits for the founder that is gone.
const GOES_ON_WITHIN: Duration = Duration::from_secs(4);
/// How long the leader that was cut off may take to catch up.
const IS_BACK_WITHIN: Duration = Duration::from_secs(3);

type Delivery = Box<dyn FnOnce(&mut Founders)>;

/// Some peers with empty directories.
struct Founders {
    now: Instant,
    peers: BTreeMap<PeerId, Rules>,
    /// Messages under way: sender, receiver, and what the receiver does.
    messages: VecDeque<(PeerId, PeerId, Delivery)>,
    cut_off: Option<PeerId>,
    delivered: usize,
}

impl Founders {
    fn start(count: u64, seed: u64) -> Self {
        let now = crate::peer::Shared::now();
        let start = |id| (PeerId(id), empty_peer((id, count), (2 * id + 1, 0), seed, now));
        let peers = (1..=count).map(start).collect();
        Self { now, peers, messages: VecDeque::new(), cut_off: None, delivered: 0 }
    }

    /// A peer starts again with an empty log, in this directory and term.
    fn restart(&mut self, id: PeerId, directory: u64, term: Term) {
        let count = self.peers.len() as u64;
        self.messages.retain(|(from, to, _)| ![from, to].contains(&&id));
        self.peers.insert(id, empty_peer((id.0, count), (directory, term), directory, self.now));
    }

    fn run_for(&mut self, time: Duration) {
        let until = self.now + time;
        self.run_until(time, |initial_voters| (initial_voters.now >= until).then_some(()));
    }

    /// Delivers the next message, or lets a millisecond pass if there is none.
    fn step(&mut self) {
        let Some((from, to, deliver)) = self.messages.pop_front() else {
            self.now += Duration::from_millis(1);
            return self
                .peers
                .keys()
                .copied()
                .collect::<Vec<_>>()
                .into_iter()
                .for_each(|id| self.run(id));
        };
        if ![from, to].map(Some).contains(&self.cut_off) {
            self.delivered += 1;
            deliver(self);
            self.run(to);
        }
    }

    /// Does what the threads of a peer would do until each sleeps.
    fn run(&mut self, id: PeerId) {
        let now = self.now;
        let others: Vec<PeerId> = self.peers.keys().copied().filter(|&peer| peer != id).collect();
        let rules = self.peers.get_mut(&id).unwrap();
        write(rules, now);
        while let Due::Now(AfterDurable { value: round, .. }) = rules.election_due(now) {
            write(rules, now);
            rules.on_own_vote(&round.args, now);
            for to in round.voters {
                let (args, header) = (round.args.clone(), rules.header_for(to));
                let asked = args.clone();
                let message = call(
                    (id, to),
                    move |rules, now| rules.answer_request_vote((asked, &header), now),
                    move |rules, reply, now| rules.on_vote_reply(to, &args, &reply, now),
                );
                self.messages.push_back(message);
            }
        }
        for to in others {
            while let Due::Now(send) = rules.replication_due(to, now) {
                let Outgoing::Append(args, sent, header) = send else { panic!("{send:?}") };
                let term = args.term;
                let message = call(
                    (id, to),
                    move |rules, now| rules.answer_append_entries((args, &header), now),
                    move |rules, reply, now| {
                        rules.on_append_reply(to, term, &sent, Some(&reply), now);
                    },
                );
                self.messages.push_back(message);
            }
        }
        write(rules, now);
        rules.check_invariants();
        assert_eq!(rules.contradiction(), None, "S{id}");
    }

    /// Whether each of these peers names the same leader. A leader that is named takes commands.
    fn have_a_leader(&self, of: impl Fn(PeerId) -> bool) -> Option<PeerId> {
        let mut peers = self.peers.iter().filter(|(id, _)| of(**id)).map(|(_, rules)| rules);
        let leader = peers.next()?.leader()?;
        let led = &self.peers[&leader];
        let is_known = peers.all(|rules| {
            (rules.leader(), rules.current_term()) == (Some(leader), led.current_term())
        });
        is_known.then_some(leader).filter(|_| led.is_leader())
    }

    /// A peer that names the leader of the latest term names one that takes commands.
    fn check_names(&self) {
        let term = self.peers.values().map(Rules::current_term).max().unwrap();
        for (id, rules) in self.peers.iter().filter(|(_, rules)| rules.current_term() == term) {
            let Some(leader) = rules.leader().map(|leader| &self.peers[&leader]) else { continue };
            let leads = leader.is_leader() && leader.current_term() == term;
            assert!(!leads || leader.refusal().is_none(), "S{id} names S{}", leader.me());
        }
    }

    fn run_until<T>(&mut self, limit: Duration, done: impl Fn(&Self) -> Option<T>) -> T {
        let until = self.now + limit;
        loop {
            if let Some(found) = done(self) {
                return found;
            }
            assert!(self.now < until, "{}: {:#?}", self.delivered, self.peers);
            self.step();
            self.check_names();
        }
    }

    /// The leader takes a command, and these peers have it committed.
    fn write_at(&mut self, leader: PeerId, of: impl Fn(PeerId) -> bool) -> Index {
        let now = self.now;
        let rules = self.peers.get_mut(&leader).unwrap();
        let index =
            rules.start(&mut std::iter::once([7].into()), now).expect("it takes commands").index;
        self.run(leader);
        self.run_until(Duration::from_secs(1), |initial_voters| {
            let has = |(id, rules): (&PeerId, &Rules)| !of(*id) || rules.commit_index() >= index;
            initial_voters.peers.iter().all(has).then_some(index)
        })
    }
}

fn empty_peer(
    (id, count): (u64, u64),
    (directory, term): (u64, Term),
    seed: u64,
    now: Instant,
) -> Rules {
    let options = Options { seed, ..Options::default() };
    let mut recovered = Recovered::default();
    recovered.hard_state.current_term = term;
    recovered.hard_state.voted_for = (term > 0).then_some(id);
    let mut rules =
        Rules::recovered(PeerId(id), of_voters(count), recovered, options, now).unwrap();
    rules.set_storage_id(StorageId(directory), now);
    rules
}

fn of_voters(count: u64) -> Configuration {
    Configuration::of_voters((1..=count).map(PeerId))
}

/// A request from one peer to another, which answers `ask`; the reply goes to `hear`.
fn call<R: 'static>(
    (from, to): (PeerId, PeerId),
    ask: impl FnOnce(&mut Rules, Instant) -> AfterDurable<(R, PeerHeader)> + 'static,
    hear: impl FnOnce(&mut Rules, R, Instant) + 'static,
) -> (PeerId, PeerId, Delivery) {
    let deliver = move |initial_voters: &mut Founders| {
        let now = initial_voters.now;
        let AfterDurable { value: (reply, header), .. } =
            ask(initial_voters.peers.get_mut(&to).unwrap(), now);
        let back = move |initial_voters: &mut Founders| {
            let (rules, now) = (initial_voters.peers.get_mut(&from).unwrap(), initial_voters.now);
            if rules.accept_reply_header(to, &header, now) {
                hear(rules, reply, now);
            }
        };
        initial_voters.messages.push_back((to, from, Box::new(back)));
    };
    (from, to, Box::new(deliver))
}

#[test]
fn founders_go_on_whenever_their_leader_is_cut_off() {
    for (count, seed) in [(3, 1), (3, 2), (3, 3), (5, 4)] {
        let mut cut_off = 0;
        for step in 0.. {
            let mut initial_voters = Founders::start(count, seed);
            initial_voters.run_until(GOES_ON_WITHIN, |f| (f.delivered >= step).then_some(()));
            if initial_voters.have_a_leader(|_| true).is_some() {
                break;
            }
            let leads = |(id, rules): (&PeerId, &Rules)| rules.is_leader().then_some(*id);
            let Some(first) = initial_voters.peers.iter().find_map(leads) else { continue };
            cut_off += 1;
            initial_voters.cut_off = Some(first);
            let is_there = |id| id != first;
            let leader = initial_voters.run_until(GOES_ON_WITHIN, |f| f.have_a_leader(is_there));
            initial_voters.write_at(leader, is_there);
            initial_voters.cut_off = None;
            let leader = initial_voters.run_until(IS_BACK_WITHIN, |f| f.have_a_leader(|_| true));
            initial_voters.write_at(leader, |_| true);
            let last = initial_voters.peers[&leader].log().last();
            for (id, rules) in &initial_voters.peers {
                assert_eq!((rules.log().last(), rules.health_issue()), (last, None), "S{id}");
            }
        }
        assert!(cut_off > 10, "{count} founders, seed {seed}: {cut_off} steps");
    }
}

#[test]
fn a_majority_founds_a_cluster_without_the_others() {
    let mut initial_voters = Founders::start(3, 1);
    initial_voters.cut_off = Some(PeerId(2));
    let is_there = |id| id != PeerId(2);
    let leader = initial_voters.run_until(GOES_ON_WITHIN, |f| f.have_a_leader(is_there));
    initial_voters.write_at(leader, is_there);
    initial_voters.cut_off = None;
    let leader = initial_voters.run_until(IS_BACK_WITHIN, |f| f.have_a_leader(|_| true));
    initial_voters.write_at(leader, |_| true);
    // The third has its seat by now, so the other two need not both be there.
    let lost = leader;
    initial_voters.cut_off = Some(lost);
    let leader = initial_voters.run_until(GOES_ON_WITHIN, |f| f.have_a_leader(|id| id != lost));
    initial_voters.write_at(leader, |id| id != lost);
}

#[test]
fn a_peer_that_joins_a_founded_cluster_is_in_no_trouble() {
    let mut initial_voters = Founders::start(3, 1);
    let leader = initial_voters.run_until(GOES_ON_WITHIN, |f| f.have_a_leader(|_| true));
    let now = initial_voters.now;
    for (initial, is_in_trouble) in [(Configuration::default(), false), (of_voters(3), true)] {
        let options = Options { may_found: false, ..Options::default() };
        let mut rules =
            Rules::recovered(PeerId(3), initial, Recovered::default(), options, now).unwrap();
        rules.set_storage_id(StorageId(99), now);
        assert_eq!(rules.health_issue().is_some(), is_in_trouble);
        assert!(rules.accept_reply_header(
            leader,
            &initial_voters.peers[&leader].header_for(PeerId(3)),
            now
        ));
        assert_eq!(rules.health_issue().is_some(), is_in_trouble);
    }
}

#[test]
fn a_founder_that_missed_the_first_entry_founds_nothing_with_a_lost_directory() {
    for (seed, restarts) in [(1, false), (2, false), (3, true), (4, true)] {
        let mut initial_voters = Founders::start(3, seed);
        let leader = initial_voters.run_until(GOES_ON_WITHIN, |f| {
            f.peers.values().find(|rules| rules.log().last().index > 0).map(Rules::me)
        });
        let [empty, lost] = [0, 1].map(|nth| PeerId((leader.0 + nth) % 3 + 1));
        initial_voters.cut_off = Some(empty);
        initial_voters.run_until(GOES_ON_WITHIN, |f| f.have_a_leader(|id| id != empty));
        let written = initial_voters.write_at(leader, |id| id != empty);

        initial_voters.cut_off = Some(leader);
        initial_voters.restart(lost, 99, 0);
        if restarts {
            initial_voters.restart(
                empty,
                2 * empty.0 + 1,
                initial_voters.peers[&empty].current_term(),
            );
        }
        initial_voters.run_for(GOES_ON_WITHIN);
        for rules in [empty, lost].map(|id| &initial_voters.peers[&id]) {
            assert_eq!(rules.log().last().index, 0, "seed {seed}: a second cluster");
            assert_eq!(rules.health_issue(), Some(HealthIssue::WaitsForFounders), "seed {seed}");
        }

        initial_voters.cut_off = None;
        let leader = initial_voters.run_until(IS_BACK_WITHIN, |f| f.have_a_leader(|_| true));
        assert!(initial_voters.write_at(leader, |_| true) > written);
        assert_eq!(initial_voters.peers[&empty].health_issue(), None);
        assert_eq!(initial_voters.peers[&lost].health_issue(), Some(HealthIssue::LostMemory));
    }
}

#[test]
fn founders_that_were_all_interrupted_go_on_together() {
    let mut initial_voters = Founders::start(3, 1);
    (1..=3).for_each(|id| initial_voters.restart(PeerId(id), 2 * id + 1, id));
    let leader = initial_voters.run_until(GOES_ON_WITHIN, |f| f.have_a_leader(|_| true));
    initial_voters.write_at(leader, |_| true);
}

#[test]
fn a_leader_that_is_set_back_hears_so_from_its_followers() {
    for (missing, trouble) in [(0, None), (1, Some(HealthIssue::LostMemory))] {
        let mut initial_voters = Founders::start(3, 1);
        let leader = initial_voters.run_until(GOES_ON_WITHIN, |f| f.have_a_leader(|_| true));
        let written = initial_voters.write_at(leader, |_| true);

        let (old, now) = (&initial_voters.peers[&leader], initial_voters.now);
        let entries = old.log().slice(1, written as usize - missing, usize::MAX);
        let hard_state = HardState { current_term: old.current_term(), voted_for: Some(leader.0) };
        let copy = Recovered { hard_state, entries, ..Recovered::default() };
        let mut rules =
            Rules::recovered(leader, of_voters(3), copy, Options::default(), now).unwrap();
        rules.set_storage_id(StorageId(2 * leader.0 + 1), now);
        initial_voters.messages.clear();
        initial_voters.peers.insert(leader, rules);

        initial_voters.run_for(GOES_ON_WITHIN);
        assert_eq!(initial_voters.peers[&leader].health_issue(), trouble);
    }
}

#[test]
fn founders_go_on_though_only_one_without_a_seat_has_the_first_entry() {
    let (mut initial_voters, late) = (Founders::start(3, 1), PeerId(3));
    initial_voters.cut_off = Some(late);
    let leader = initial_voters.run_until(GOES_ON_WITHIN, |f| {
        f.peers.values().find(|rules| rules.log().last().index > 0).map(Rules::me)
    });
    initial_voters.cut_off = Some(PeerId(3 - leader.0));
    initial_voters
        .run_until(GOES_ON_WITHIN, |f| (f.peers[&late].log().last().index > 0).then_some(()));
    // The leader's disk did not have the entry yet.
    initial_voters.restart(leader, 2 * leader.0 + 1, initial_voters.peers[&leader].current_term());
    initial_voters.cut_off = None;
    let leader = initial_voters.run_until(GOES_ON_WITHIN, |f| f.have_a_leader(|_| true));
    initial_voters.write_at(leader, |_| true);
}
