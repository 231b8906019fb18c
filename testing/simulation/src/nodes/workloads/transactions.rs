//! Transfers amounts between two accounts at every node, with `MULTI` alone and with `WATCH`.
//!
//! The two balances must always add up to 0. Each transfer also increments a version number. If two transfers commit
//! the same version, `WATCH` has missed an update.

use std::collections::BTreeSet;
use std::thread;

use oarlock_cli::resp::Reply;
use parking_lot::Mutex;

use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::millis;
use crate::nodes::client::{Client, Outcome, TAGS, number_of};
use crate::nodes::world::{World, name_of, time_to_beat};

struct Accounts {
    world: &'static World,
    /// The hash tag of the three keys.
    tag: &'static str,
    /// The versions of the acknowledged transfers.
    committed: Mutex<BTreeSet<i64>>,
}

pub(super) fn run(world: &'static World) {
    let accounts = &Accounts { world, tag: world.pick(&TAGS), committed: Mutex::default() };
    thread::scope(|scope| {
        for &front in &world.plan.fronts {
            scope.spawn(move || accounts.work(Client::new(world, front)));
        }
    });
}

impl Accounts {
    fn work(&self, mut client: Client) {
        while self.world.has_faults() {
            thread::sleep(time_to_beat());
            let amount = 1 + self.world.below(100).cast_signed();
            let version = if self.world.permille(700) {
                self.transfer_with_watch(&mut client, amount)
            } else {
                self.transfer(&mut client, amount)
            };

            if let Some(version) = version {
                let is_new = self.committed.lock().insert(version);
                self.world.require(Invariant::WatchesDetectChanges, is_new, || {
                    format!(
                        "{} has committed version {version} a second time",
                        name_of(client.node)
                    )
                });
            }
        }
    }

    /// Returns the version, if the transfer was acknowledged.
    fn transfer(&self, client: &mut Client, amount: i64) -> Option<i64> {
        let tag = self.tag;
        let outcome = client.ask_all(&[
            "MULTI",
            &format!("DECRBY {tag}from {amount}"),
            &format!("INCRBY {tag}to {amount}"),
            &format!("INCR {tag}version"),
            "EXEC",
        ]);
        let Outcome::Done(reply) = outcome else { return None };
        let &[Reply::Integer(from), Reply::Integer(to), Reply::Integer(version)] = reply.items()
        else {
            panic!("a transaction has got {reply:?}");
        };
        self.check_sum(client, from, to);
        Some(version)
    }

    /// Like [`transfer`](Self::transfer), but the client reads the keys and computes their new values.
    fn transfer_with_watch(&self, client: &mut Client, amount: i64) -> Option<i64> {
        let tag = self.tag;
        let read = client
            .ask(&format!("WATCH {tag}version"))
            .is_done()
            .then(|| client.ask(&format!("MGET {tag}from {tag}to {tag}version")));
        let Some(Outcome::Done(values)) = read else {
            // The next transaction must not inherit this watch.
            client.disconnect();
            return None;
        };
        let [from, to, version] = [0, 1, 2].map(|position| number_of(&values.items()[position]));
        self.check_sum(client, from, to);

        self.world.pause(millis(0)..millis(100));
        let outcome = client.ask_all(&[
            "MULTI",
            &format!("SET {tag}from {}", from - amount),
            &format!("SET {tag}to {}", to + amount),
            &format!("SET {tag}version {}", version + 1),
            "EXEC",
        ]);
        match outcome {
            Outcome::Done(Reply::Null) => self.world.count(Counter::TransactionsAborted),
            Outcome::Done(_) => return Some(version + 1),
            _ => client.disconnect(),
        }
        None
    }

    fn check_sum(&self, client: &Client, from: i64, to: i64) {
        self.world.require(Invariant::TransactionsAreAtomic, from + to == 0, || {
            format!("{} shows the balances {from} and {to}", name_of(client.node))
        });
    }
}
