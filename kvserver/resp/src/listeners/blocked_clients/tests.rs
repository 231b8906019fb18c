//! The rules of waiting on a model of a node that applies its log late.

use std::collections::{BTreeSet, VecDeque};

use oarlock_keyspace::commands::DATA_COMMANDS;
use oarlock_keyspace::{Bytes, Protocol};

use super::*;

const KEYS: [&str; 2] = ["a", "b"];

fn blpop(keys: &[usize]) -> WaitingCall {
    let names = keys.iter().map(|key| KEYS[*key]);
    let arguments: Vec<Bytes> =
        ["blpop"].into_iter().chain(names).chain(["0"]).map(Bytes::from).collect();
    let command = DATA_COMMANDS.resolve(&arguments).unwrap();
    WaitingCall::of(command, &arguments, 0, Protocol::Resp2).unwrap()
}

fn elements(elements: usize) -> Supply {
    Supply { elements, last_id: None }
}

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Sent(Attempt),
    FoundNothing,
    FoundReady,
    Took,
    Asleep,
}

struct Worker {
    id: BlockedClientId,
    keys: Vec<usize>,
    stage: Stage,
}

/// Each worker's wake-up handle is its number.
#[derive(Default)]
struct Model {
    blocked_clients: BlockedClients<usize>,
    workers: BTreeMap<usize, Worker>,
    rung: BTreeSet<usize>,
    /// The lengths of the lists at the leader.
    lens: [usize; 2],
    /// The writes that the node has not applied: a key, and its new length.
    unapplied: VecDeque<(usize, usize)>,
}

impl Model {
    fn write(&mut self, key: usize, len: usize) {
        self.lens[key] = len;
        self.unapplied.push_back((key, len));
    }

    fn apply(&mut self) {
        let Some((key, len)) = self.unapplied.pop_front() else { return };
        let position = blpop(&[key]).keys().next().unwrap().position();
        self.blocked_clients.on_write(
            position,
            |_| elements(len),
            |bell| _ = self.rung.insert(*bell),
        );
    }

    fn leave(&mut self, number: usize, has_taken: bool) {
        let id = self.workers.remove(&number).unwrap().id;
        self.blocked_clients.leave(id, has_taken, |bell| _ = self.rung.insert(*bell));
        self.rung.remove(&number);
    }

    fn step(&mut self, number: usize) {
        let Worker { id, ref keys, stage } = self.workers[&number];
        let filled = keys.iter().copied().find(|key| self.lens[*key] > 0);
        let after = |attempt: Option<Attempt>| attempt.map_or(Stage::Asleep, Stage::Sent);
        let next = match (stage, filled) {
            (Stage::Sent(_), None) => Stage::FoundNothing,
            (Stage::Sent(Attempt::Probe), Some(_)) => Stage::FoundReady,
            (Stage::Sent(Attempt::Take), Some(key)) => {
                self.write(key, self.lens[key] - 1);
                Stage::Took
            }
            (Stage::FoundNothing, _) => after(self.blocked_clients.on_nothing(id)),
            (Stage::FoundReady, _) => after(self.blocked_clients.on_ready(id)),
            (Stage::Took, _) => return self.leave(number, true),
            (Stage::Asleep, _) if self.rung.remove(&number) => {
                after(self.blocked_clients.take_call(id))
            }
            (Stage::Asleep, _) => Stage::Asleep,
        };
        self.workers.get_mut(&number).unwrap().stage = next;
    }

    fn is_at_rest(&self) -> bool {
        let are_asleep = self.workers.values().all(|worker| worker.stage == Stage::Asleep);
        are_asleep && self.rung.is_empty() && self.unapplied.is_empty()
    }
}

#[test]
fn no_blocked_client_sleeps_while_its_key_has_elements() {
    for seed in 0..3000 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut model = Model::default();
        for number in 0..random.usize(..60) {
            let key = random.usize(..2);
            let worker = random.choice(model.workers.keys().copied());
            match (random.u8(..12), worker) {
                (0, _) => model.write(key, model.lens[key] + random.usize(1..3)),
                (1, _) => model.write(key, model.lens[key].saturating_sub(1)),
                (2 | 3, _) => model.apply(),
                (4 | 5, _) => {
                    let keys = [key, 1 - key][..random.usize(1..3)].to_vec();
                    let (id, attempt) =
                        model.blocked_clients.join(&blpop(&keys), random.bool(), number);
                    model.workers.insert(number, Worker { id, keys, stage: Stage::Sent(attempt) });
                }
                (6, Some(worker)) => model.leave(worker, false),
                (_, Some(worker)) => model.step(worker),
                (_, None) => {}
            }
        }

        while !model.is_at_rest() {
            model.apply();
            if let Some(worker) = random.choice(model.workers.keys().copied()) {
                model.step(worker);
            }
        }
        let mut awaited = model.workers.values().flat_map(|worker| &worker.keys);
        assert!(awaited.all(|key| model.lens[*key] == 0), "seed {seed}");
    }
}

#[test]
fn a_new_blocked_client_only_probes_after_the_node_has_missed_writes() {
    let call = blpop(&[0]);
    let mut blocked_clients = BlockedClients::default();
    blocked_clients.join(&call, false, ());
    blocked_clients.on_write(call.keys().next().unwrap().position(), |_| elements(5), |()| {});
    assert_eq!(blocked_clients.join(&call, false, ()).1, Attempt::Take);

    // A snapshot may have skipped the pops of all five elements.
    blocked_clients.call_all(|()| {});
    assert_eq!(blocked_clients.join(&call, false, ()).1, Attempt::Probe);
}
