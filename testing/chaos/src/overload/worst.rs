//! The ordinary commands that take the most memory. Any answer is right, if only no node ends.
//!
//! Each kind runs alone for a turn, and then all run at once. The store is flushed after each such
//! round, so that it stays near 2 GiB.

use std::time::{Duration, Instant};

use anyhow::ensure;
use fastrand::Rng;
use redis::Pipeline;

use crate::nodes::Nodes;

const CLIENTS: usize = 16;

/// The longest turn.
const TURN_MAX: Duration = Duration::from_secs(15);

/// The longest value, and its last bit.
const VALUE_BYTES: usize = 4 << 20;
const LAST_BIT: usize = VALUE_BYTES * 8 - 1;

/// How many keys have large values.
const LARGE_KEYS: u32 = 256;

/// Scripts that fill their heap, write large values, write many keys, and give a large reply.
const SCRIPTS: [&str; 4] = [
    "local t = {} for i = 1, 1e9 do t[i] = string.rep('x', 1e5) .. i end",
    "local v = string.rep('x', 4e6) for i = 1, 100 do redis.call('set', KEYS[1] .. i % 40, v) end",
    "for i = 1, 1e5 do redis.call('setex', KEYS[1] .. ':' .. i, 100, i) end",
    "local v, t = string.rep('x', 4e6), {} for i = 1, 11 do t[i] = v end return t",
];

/// The name of a kind of load, and the function that fills one of its pipelines.
type Kind = (&'static str, fn(&mut Pipeline, &mut Rng));

const KINDS: &[Kind] = &[
    ("large values", |pipeline, random| {
        let value = vec![7; random.usize(VALUE_BYTES / 64..=VALUE_BYTES)];
        repeat(4, || pipeline.set(large_key(random), &value).len());
    }),
    ("bitmaps", |pipeline, random| {
        repeat(50, || pipeline.setbit(large_key(random), LAST_BIT, true).len());
    }),
    ("transactions of bitmaps", |pipeline, random| {
        let count = random.usize(20..100);
        repeat(count, || pipeline.atomic().setbit(large_key(random), LAST_BIT, true).len());
    }),
    ("copies", |pipeline, random| {
        let mut copy = || [large_key(random), large_key(random), "REPLACE".to_owned()];
        repeat(50, || pipeline.cmd("COPY").arg(&copy()).len());
    }),
    ("expiries", |pipeline, random| {
        repeat(300, || pipeline.expire(large_key(random), 1000).len());
    }),
    ("large replies", |pipeline, random| {
        let keys: Vec<String> = (0..11).map(|_| large_key(random)).collect();
        pipeline.cmd("MGET").arg(&keys);
        for key in &keys {
            pipeline.get(key);
        }
        pipeline.getset(&keys[0], "");
        pipeline.setbit(&keys[0], LAST_BIT, true);
    }),
    ("small keys that expire", |pipeline, random| {
        repeat(5000, || pipeline.set_ex(random.u32(..4_000_000), 1, random.u64(1..60)).len());
    }),
    ("short ranges", |pipeline, random| {
        repeat(5000, || pipeline.setrange(random.u32(..100_000), 4000, "x").len());
    }),
    ("all keys", |pipeline, _| _ = pipeline.keys("*")),
    ("scripts", |pipeline, random| {
        let script = SCRIPTS[random.usize(..SCRIPTS.len())];
        pipeline.cmd("EVAL").arg(script).arg(1).arg(format!("{{{}}}script", random.u8(..2)));
    }),
];

/// Calls `add`, which adds a command to a pipeline, `count` times.
fn repeat(count: usize, mut add: impl FnMut() -> usize) {
    (0..count).for_each(|_| _ = add());
}

/// All of these keys lie in one slot, so that commands may name several of them.
fn large_key(random: &mut Rng) -> String {
    format!("{{large}}{}", random.u32(..LARGE_KEYS))
}

pub(crate) fn run(nodes: &mut Nodes, duration: Duration, groups: u16) -> anyhow::Result<()> {
    (1..groups).try_for_each(|_| nodes.add_group())?;

    let began = Instant::now();
    let turn = TURN_MAX.min(duration / (KINDS.len() as u32 + 1));
    loop {
        for kinds in KINDS.chunks(1).chain([KINDS]) {
            let until = Instant::now() + turn;
            let (tally, peak_mib) = nodes.run_clients(CLIENTS, |nth, client| {
                let (_, fill) = kinds[nth % kinds.len()];
                let mut random = Rng::new();
                while Instant::now() < until {
                    let mut pipeline = redis::pipe();
                    fill(&mut pipeline, &mut random);
                    _ = client.send::<()>(&pipeline);
                }
                Ok(())
            })?;
            let name = if let [(name, _)] = kinds { name } else { "all at once" };
            println!("{name}: at most {peak_mib} MiB, {tally}");
        }

        nodes.client(0).insist::<()>(redis::pipe().set("kept", "yes"))?;
        println!("all nodes killed, and serving again after {:.1?}", nodes.restart()?);
        let (kept,): (Option<String>,) = nodes.client(0).insist(redis::pipe().get("kept"))?;
        ensure!(kept.is_some(), "the last write before the kill is lost");

        if began.elapsed() >= duration {
            return nodes.check_running();
        }
        nodes.client(0).insist::<()>(redis::pipe().cmd("FLUSHALL"))?;
    }
}
