//! Adds numbered entries to a stream, and reads them through one consumer group at every node.
//!
//! Each entry must be delivered once. An entry whose reply was lost stays pending, as does one that its consumer has
//! not acknowledged. Such an entry may be claimed again, and trimming with `ACKED` must never remove it.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;

use oarlock_cli::resp::Reply;
use parking_lot::Mutex;

use crate::engine::invariant::Invariant;
use crate::engine::random::millis;
use crate::nodes::client::{Client, Clients, Outcome, TAGS, number_of, text_of};
use crate::nodes::world::World;

/// Creating a group twice is an error, which `pcall` ignores.
const CREATE: &str = "redis.pcall('XGROUP', 'CREATE', KEYS[1], 'workers', '0', 'MKSTREAM') \
                      return redis.call('EXISTS', KEYS[1]) == 1 or redis.error_reply('OOM no stream')";

struct Stream {
    world: &'static World,
    key: String,
    /// The entries that have reached a consumer. The value says whether the entry must still be
    /// pending, or is `None` if that is unknown.
    delivered: Mutex<BTreeMap<i64, Option<bool>>>,
}

pub(super) fn run(world: &'static World) {
    let key = format!("{}stream", world.pick(&TAGS));
    let mut clients = Clients::new(world);
    if !clients.retry_until_done(&["EVAL", CREATE, "1", &key]) {
        return;
    }

    let stream = &Stream { world, key, delivered: Mutex::default() };
    let added = thread::scope(|scope| {
        for &front in &world.plan.fronts {
            scope.spawn(move || stream.consume(Client::new(world, front)));
        }
        stream.produce(&mut clients)
    });
    stream.check_in_the_end(&mut clients, &added);
}

impl Stream {
    /// Returns the numbers of the acknowledged entries.
    fn produce(&self, clients: &mut Clients) -> Vec<i64> {
        let mut added = Vec::new();
        for number in (0..).take_while(|_| self.world.has_faults()) {
            let add = format!("XADD {} MAXLEN 5 ACKED * number {number}", self.key);
            let outcome = clients.any().ask(&add);
            added.extend(outcome.is_done().then_some(number));
            self.world.pause(millis(10)..millis(400));
        }
        added
    }

    fn consume(&self, mut client: Client) {
        let consumer = client.node.number();
        let key = &self.key;
        let options = ["", "", "", " CLAIM 1500"].into_iter().cycle();
        for claim in options.take_while(|_| self.world.has_faults()) {
            let read = format!(
                "XREADGROUP GROUP workers {consumer} COUNT 2 BLOCK 1000{claim} STREAMS {key} >"
            );
            let Outcome::Done(reply) = client.ask(&read) else {
                self.world.pause(millis(10)..millis(200));
                continue;
            };

            for (id, number) in self.take_lease(&reply) {
                if self.world.permille(800) {
                    let outcome = client.ask(&if number % 2 == 0 {
                        format!("XACK {key} workers {id}")
                    } else {
                        format!("XACKDEL {key} workers ACKED IDS 1 {id}")
                    });
                    let is_pending = match outcome {
                        Outcome::Done(_) => Some(false),
                        Outcome::Refused(_) => Some(true),
                        Outcome::Unknown | Outcome::Disconnected => None,
                    };
                    self.delivered.lock().insert(number, is_pending);
                }
            }
        }
    }

    /// Records the new entries in a reply to `XREADGROUP`, and returns their ids and numbers.
    fn take_lease(&self, reply: &Reply) -> Vec<(String, i64)> {
        let entries = reply.items().first().map_or_else(Vec::new, |it| entries_in(&it.items()[1]));
        for (id, number) in &entries {
            let is_first = self.delivered.lock().insert(*number, Some(true)).is_none();
            self.world.require(Invariant::StreamGroupsDeliverOnce, is_first, || {
                format!("entry {number} is delivered a second time, as {id}")
            });
        }
        entries
    }

    fn check_in_the_end(&self, clients: &mut Clients, added: &[i64]) {
        let key = &self.key;
        self.take_lease(
            &clients.ask_when_healed(&format!("XREADGROUP GROUP workers last STREAMS {key} >")),
        );
        let claimed =
            clients.ask_when_healed(&format!("XAUTOCLAIM {key} workers last 0 0 COUNT 10000"));
        let pending: BTreeSet<i64> =
            entries_in(&claimed.items()[1]).into_iter().map(|it| it.1).collect();

        for number in added {
            let expected = self.delivered.lock().get(number).copied().unwrap_or(Some(true));
            let is_pending = pending.contains(number);
            self.world.require(
                Invariant::StreamGroupsDeliverOnce,
                expected.is_none_or(|it| it == is_pending),
                || {
                    format!(
                        "entry {number} is {}",
                        if is_pending { "still pending" } else { "lost" }
                    )
                },
            );
        }
    }
}

/// The id and the number of each entry in an array of entries. Entries that `CLAIM` reports as delivered before are
/// left out.
fn entries_in(entries: &Reply) -> Vec<(String, i64)> {
    let parse =
        |entry: &Reply| (text_of(&entry.items()[0]), number_of(&entry.items()[1].items()[1]));
    let is_new = |entry: &&Reply| entry.items().get(3).is_none_or(|it| *it == Reply::Integer(0));
    entries.items().iter().filter(is_new).map(parse).collect()
}
