//! Two workloads with large values, at every node and gateway: one reads a hash of them, and one writes.

use std::thread;
use std::time::Duration;

use oarlock_cli::resp::Reply;
use oarlock_kernel::{Host, elapsed};

use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Client, Clients, Outcome, TAGS};
use crate::nodes::large_replies::SESSION_BYTES;
use crate::nodes::world::{World, name_of};

/// The hash has this many fields, or fewer if their total size would exceed [`HASH_BYTES_MAX`].
const FIELDS_MAX: usize = 8;
const HASH_BYTES_MAX: usize = 12_000_000;

/// Each client sends one command per period.
const PERIOD: Duration = secs(4);

/// A script that counts as a write and has a large reply, like the pop of a large job. A real pop would need a large
/// push first, which every replica would have to write to its log.
const COUNT_AND_GET: &str = "redis.call('INCR', KEYS[2]) return redis.call('GET', KEYS[1])";

pub(super) fn run_reads(world: &'static World) {
    let key = format!("{}catalog", world.pick(&TAGS));
    let value = large_value(world);
    for field in 0..FIELDS_MAX.min(HASH_BYTES_MAX / value.len()) {
        load(world, vec!["HSET".to_owned(), key.clone(), field.to_string(), value.clone()]);
    }

    at_every_front(world, &value, |client| match world.below(4) {
        0 => client.ask(&format!("HGET {key} 0")),
        _ => client.ask(&format!("HVALS {key}")),
    });
}

pub(super) fn run_writes(world: &'static World) {
    let key = format!("{}document", world.pick(&TAGS));
    let value = large_value(world);
    load(world, vec!["SET".to_owned(), key.clone(), value.clone()]);

    at_every_front(world, &value, |client| {
        client.has_large_replies = value.len() > SESSION_BYTES;
        world.large_replies.track(value.len(), || match world.below(8) {
            0 => client.ask_words(&["GETSET", &key, &value]),
            _ => client.ask_words(&["EVAL", COUNT_AND_GET, "2", &key, &format!("{key}.count")]),
        })
    });
}

/// Stores the initial data with the command `words`. The command is sent from the operator's host, whose links are
/// never slow. Over a slow link, sending the data could take most of the run.
fn load(world: &'static World, words: Vec<String>) {
    let write = move || {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        Clients::at_nodes(world).retry_until_done(&words)
    };
    Host::default().spawn("loader", write).join().expect("a panic ends the process");
}

/// Returns a large value with a repeating pattern. The pattern's length does not divide any buffer
/// size, so a lost or repeated piece is detected.
fn large_value(world: &World) -> String {
    const PATTERN: &str = "abcdefghijklmnopqrstuvw";
    PATTERN.repeat(world.plan.large_bytes / PATTERN.len())
}

/// Calls `ask` every few seconds at each node and gateway. Its reply must consist of copies of `value`.
fn at_every_front(world: &'static World, value: &str, ask: impl Fn(&mut Client) -> Outcome + Sync) {
    // The clients send either all at once, as after a deployment, or spread evenly over the period.
    let spread = world.pick(&[millis(10), PERIOD]);
    let work = |mut client: Client, phase: Duration| loop {
        let since_last_turn = (elapsed() + phase).as_micros() % PERIOD.as_micros();
        let time_to_turn = PERIOD.saturating_sub(Duration::from_micros(since_last_turn as u64));
        world.pause_during_faults(time_to_turn..time_to_turn);
        if !world.has_faults() {
            return;
        }
        let Outcome::Done(reply) = ask(&mut client) else { continue };

        let values = if let Reply::Array(items) = reply { items } else { vec![reply] };
        let is_whole =
            !values.is_empty() && values.iter().all(|it| it.bytes() == Some(value.as_bytes()));
        world.require(Invariant::LargeValuesArriveWhole, is_whole, || {
            let lengths: Vec<_> = values.iter().map(|it| it.bytes().map(<[u8]>::len)).collect();
            format!("{} has sent other values, with the lengths {lengths:?}", name_of(client.node))
        });
    };
    thread::scope(|scope| {
        for front in world.plan.nodes_and_gateways() {
            scope.spawn(move || {
                work(Client::new(world, front), world.duration(Duration::ZERO..spread));
            });
        }
    });
}
