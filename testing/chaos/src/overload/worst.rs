//! Sends the ordinary commands that use the most memory. Any reply is acceptable, as long as no
//! node exits.
//!
//! Each kind runs alone for a while, and then all run at once. The store is flushed after each such
//! round, so that it stays near 2 GiB. Keys are spread over several slots, so that all groups work
//! at once.

use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::builder::PossibleValuesParser;
use fastrand::Rng;
use redis::Pipeline;

use super::nodes::{Client, Nodes};

const CLIENTS: usize = 16;

/// The longest time for which one kind of load runs.
const TURN_MAX: Duration = Duration::from_secs(15);

/// The maximum size of a value.
const VALUE_BYTES: usize = 4 << 20;
const LAST_BIT: usize = VALUE_BYTES * 8 - 1;

/// The hash tags of keys. With four groups, each tag maps to a different group.
const TAGS: [&str; 4] = ["{b}", "{c}", "{d}", "{a}"];

/// How many keys of each tag have large values.
const LARGE_KEYS: u32 = 96;

/// The number of elements in each of the large collections that `prepare` creates. `ELEMENTS_PER_COMMAND` is the number
/// of elements that one command adds.
const ELEMENTS: usize = 1_000_000;
const ELEMENTS_PER_COMMAND: usize = 20_000;

/// Scripts that fill their heap, write large values, write many keys, and give a large reply.
const SCRIPTS: [&str; 4] = [
    "local t = {} for i = 1, 1e9 do t[i] = string.rep('x', 1e5) .. i end",
    "local v = string.rep('x', 4e6) for i = 1, 100 do redis.call('set', KEYS[1] .. i % 40, v) end",
    "for i = 1, 1e5 do redis.call('setex', KEYS[1] .. ':' .. i, 100, i) end",
    "local v, t = string.rep('x', 4e6), {} for i = 1, 11 do t[i] = v end return t",
];

/// Scripts that read a large collection, or that modify a collection many times in a loop.
const COLLECTION_SCRIPTS: [&str; 3] = [
    "return #redis.call('lrange', KEYS[1] .. 'list', 0, -1)",
    "return redis.call('smembers', KEYS[1] .. 'set')",
    "for i = 1, 1e5 do redis.call('hset', KEYS[1] .. 'hash', math.random(1e9), i) end",
];

/// A kind of load.
#[derive(Clone, Copy)]
struct Kind {
    name: &'static str,
    /// Whether it works on the [prepared](prepare) collections.
    needs_collections: bool,
    /// Fills one pipeline with commands on keys that have the given hash tag.
    fill: fn(&mut Pipeline, &str, &mut Rng),
}

const fn kind(name: &'static str, fill: fn(&mut Pipeline, &str, &mut Rng)) -> Kind {
    Kind { name, needs_collections: false, fill }
}

const fn on_collections(name: &'static str, fill: fn(&mut Pipeline, &str, &mut Rng)) -> Kind {
    Kind { name, needs_collections: true, fill }
}

const KINDS: &[Kind] = &[
    kind("large values", |pipeline, tag, random| {
        let value = vec![7; random.usize(VALUE_BYTES / 64..=VALUE_BYTES)];
        repeat(4, || pipeline.set(large_key(tag, random), &value).len());
    }),
    kind("bitmaps", |pipeline, tag, random| {
        repeat(50, || pipeline.setbit(large_key(tag, random), LAST_BIT, true).len());
    }),
    kind("transactions of bitmaps", |pipeline, tag, random| {
        let count = random.usize(20..100);
        repeat(count, || pipeline.atomic().setbit(large_key(tag, random), LAST_BIT, true).len());
    }),
    kind("copies", |pipeline, tag, random| {
        let mut copy = || [large_key(tag, random), large_key(tag, random), "REPLACE".to_owned()];
        repeat(50, || pipeline.cmd("COPY").arg(&copy()).len());
    }),
    kind("expiries", |pipeline, tag, random| {
        repeat(300, || pipeline.expire(large_key(tag, random), 1000).len());
    }),
    kind("large replies", |pipeline, tag, random| {
        let keys: Vec<String> = (0..11).map(|_| large_key(tag, random)).collect();
        pipeline.cmd("MGET").arg(&keys);
        for key in &keys {
            pipeline.get(key);
        }
        pipeline.getset(&keys[0], "");
        pipeline.setbit(&keys[0], LAST_BIT, true);
    }),
    kind("small keys that expire", |pipeline, _, random| {
        repeat(5000, || pipeline.set_ex(random.u32(..4_000_000), 1, random.u64(1..60)).len());
    }),
    kind("short ranges", |pipeline, _, random| {
        repeat(5000, || pipeline.setrange(random.u32(..100_000), 4000, "x").len());
    }),
    kind("all keys", |pipeline, _, _| _ = pipeline.keys("*")),
    kind("scripts", |pipeline, tag, random| {
        let script = SCRIPTS[random.usize(..SCRIPTS.len())];
        pipeline.cmd("EVAL").arg(script).arg(1).arg(format!("{tag}script"));
    }),
    kind("growing collections", |pipeline, tag, random| {
        let element = vec![7_u8; 1 << random.usize(8..16)];
        let elements = vec![&element[..]; VALUE_BYTES / element.len()];
        pipeline.rpush(format!("{tag}queue"), elements);
        pipeline.cmd("LRANGE").arg(format!("{tag}queue")).arg(-(1 << random.usize(..12))).arg(-1);
    }),
    on_collections("whole collections", |pipeline, tag, random| {
        match random.u8(..4) {
            0 => pipeline.cmd("LRANGE").arg(format!("{tag}list")).arg(0).arg(-1),
            1 => pipeline.cmd("SMEMBERS").arg(format!("{tag}set")),
            2 => pipeline.cmd("HGETALL").arg(format!("{tag}hash")),
            _ => pipeline.cmd("SRANDMEMBER").arg(format!("{tag}few")).arg(-2_500_000),
        };
    }),
    on_collections("scattered fields", |pipeline, tag, random| {
        let mut field = || (element(random.usize(..ELEMENTS)), random.u8(..));
        let fields: Vec<_> = (0..5000).map(|_| field()).collect();
        pipeline.cmd("HSET").arg(format!("{tag}hash")).arg(fields);
        repeat(1000, || pipeline.cmd("HSET").arg(format!("{tag}hash")).arg(field()).len());
    }),
    on_collections("stored collections", |pipeline, tag, random| {
        let result = format!("{tag}result{}", random.u8(..4));
        let set = format!("{tag}set");
        match random.u8(..5) {
            0 => pipeline.cmd("COPY").arg(format!("{tag}hash")).arg(result).arg("REPLACE"),
            1 => pipeline.cmd("COPY").arg(format!("{tag}queue")).arg(result).arg("REPLACE"),
            2 => pipeline.cmd("SUNIONSTORE").arg(result).arg(set).arg(format!("{tag}few")),
            3 => pipeline.cmd("ZUNIONSTORE").arg(result).arg(2).arg(set).arg(format!("{tag}few")),
            _ => pipeline.cmd("SORT").arg(set).arg("ALPHA").arg("STORE").arg(result),
        };
    }),
    on_collections("scripts on collections", |pipeline, tag, random| {
        let script = COLLECTION_SCRIPTS[random.usize(..COLLECTION_SCRIPTS.len())];
        pipeline.cmd("EVAL").arg(script).arg(1).arg(tag);
    }),
];

/// The parser of the names of kinds.
pub(super) fn kind_names() -> PossibleValuesParser {
    PossibleValuesParser::new(KINDS.iter().map(|kind| kind.name))
}

/// Calls `add`, which adds a command to a pipeline, `count` times.
fn repeat(count: usize, mut add: impl FnMut() -> usize) {
    (0..count).for_each(|_| _ = add());
}

fn large_key(tag: &str, random: &mut Rng) -> String {
    format!("{tag}{}", random.u32(..LARGE_KEYS))
}

/// An element of 11 bytes.
fn element(number: usize) -> String {
    format!("e{number:010}")
}

/// Makes a long list, a long set, a long hash and a short set with this tag.
fn prepare(client: &mut Client, tag: &str) -> anyhow::Result<()> {
    client.send_with_retries::<()>(redis::pipe().sadd(format!("{tag}few"), &["a", "b", "c"]))?;
    for first in (0..ELEMENTS).step_by(ELEMENTS_PER_COMMAND) {
        let elements: Vec<_> = (first..first + ELEMENTS_PER_COMMAND).map(element).collect();
        let fields: Vec<_> = elements.iter().map(|field| (field, 1)).collect();
        client.send_with_retries::<()>(redis::pipe().rpush(format!("{tag}list"), &elements))?;
        client.send_with_retries::<()>(redis::pipe().sadd(format!("{tag}set"), &elements))?;
        client.send_with_retries::<()>(
            redis::pipe().cmd("HSET").arg(format!("{tag}hash")).arg(fields),
        )?;
    }
    Ok(())
}

/// Sends the kinds with these `names`, or all kinds if there is no name.
pub(super) fn run(
    nodes: &mut Nodes,
    duration: Duration,
    groups: u16,
    names: &[String],
) -> anyhow::Result<()> {
    let is_chosen = |kind: &Kind| names.is_empty() || names.iter().any(|name| name == kind.name);
    let chosen: Vec<Kind> = KINDS.iter().copied().filter(is_chosen).collect();
    let mut turns: Vec<&[Kind]> = chosen.chunks(1).collect();
    turns.extend((chosen.len() > 1).then_some(&chosen[..]));

    let tags = &TAGS[..TAGS.len().min(groups.max(1).into())];
    (1..groups).try_for_each(|_| nodes.add_group())?;

    let began = Instant::now();
    let turn = TURN_MAX.min(duration / turns.len() as u32);
    loop {
        if chosen.iter().any(|kind| kind.needs_collections) {
            let (tally, peak_mib) =
                nodes.run_clients(tags.len(), |nth, client| prepare(client, tags[nth]))?;
            println!("making collections: at most {peak_mib} MiB, {tally}");
        }

        for &kinds in &turns {
            let until = Instant::now() + turn;
            let (tally, peak_mib) = nodes.run_clients(CLIENTS, |nth, client| {
                let Kind { fill, .. } = kinds[nth % kinds.len()];
                let mut random = Rng::new();
                while Instant::now() < until {
                    let mut pipeline = redis::pipe();
                    fill(&mut pipeline, tags[random.usize(..tags.len())], &mut random);
                    _ = client.send::<()>(&pipeline);
                }
                Ok(())
            })?;
            let name = if let [kind] = kinds { kind.name } else { "all at once" };
            println!("{name}: at most {peak_mib} MiB, {tally}");
        }

        nodes.client(0).send_with_retries::<()>(redis::pipe().set("kept", "yes"))?;
        println!("all nodes killed, and serving again after {:.1?}", nodes.restart()?);
        let (kept,): (Option<String>,) =
            nodes.client(0).send_with_retries(redis::pipe().get("kept"))?;
        ensure!(kept.is_some(), "the last write before the kill is lost");

        if began.elapsed() >= duration {
            return nodes.check_running();
        }
        nodes.client(0).send_with_retries::<()>(redis::pipe().cmd("FLUSHALL"))?;
    }
}
