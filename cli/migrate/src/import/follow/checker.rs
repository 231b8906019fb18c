//! The thread that compares keys while the replication stream is being applied.
//!
//! The source and the cluster are read at different moments. The result for a key is still valid if the replication
//! stream does not write that key afterwards. If it does, the key is compared again in a later round.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::ensure;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TryRecvError};

use crate::import::live::{Comparison, Depth, Key, Side};

/// How many keys the thread compares between two checks of whether it should stop.
const KEYS_PER_STEP: usize = 10_000;

/// How often the idle thread sends a command to the source, which may otherwise close the connection.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// The keys that one round compares, in addition to a sample.
#[derive(PartialEq)]
pub(super) enum Round {
    All,
    Keys(BTreeSet<Key>),
}

/// The result of one round.
pub(super) struct Checked {
    pub(super) different: BTreeSet<Key>,
    /// The keys in `different` that only the sample found.
    pub(super) from_sample: BTreeSet<Key>,
    /// The round has seen no write beyond this offset of the stream.
    pub(super) offset: u64,
}

/// The body of the thread. It first compares all keys of the `databases`. Then it runs each round of comparisons that
/// it receives from `rounds`. It sends the result of every round to `results`. During a round of all keys, `done`
/// counts the compared keys.
pub(super) fn run(
    mut live: Comparison<'_>,
    databases: &[u64],
    done: &AtomicUsize,
    rounds: &Receiver<Round>,
    results: &Sender<anyhow::Result<Checked>>,
) {
    // `go_on` counts the compared keys, and stops the round if the sender of `rounds` is gone. Its `try_recv` cannot
    // consume a message, because no round is sent before the previous one has a result.
    let mut go_on = |count| {
        done.fetch_add(count, Ordering::Relaxed);
        ensure!(rounds.try_recv() != Err(TryRecvError::Disconnected), "the follower has ended");
        Ok(())
    };

    let mut cursors = BTreeMap::new();
    let mut round = Round::All;
    loop {
        let compared = match round {
            Round::All => {
                // Restart the sample from the beginning of the keyspace. If a client flushes the cluster during this
                // round, the keys that the round has already compared are gone, and only the sample can notice that.
                cursors.clear();
                all(&mut live, databases, &mut go_on)
            }
            Round::Keys(keys) => some(&mut live, &Vec::from_iter(keys), &mut go_on),
        };
        _ = results.send(compared.and_then(|()| {
            let mut different = take(&mut live.different);
            sample(&mut live, databases, &mut cursors)?;
            let from_sample = &live.different - &different;
            different.append(&mut live.different);
            Ok(Checked {
                different,
                from_sample,
                offset: live.source.info("replication")?.offset()?,
            })
        }));

        round = loop {
            match rounds.recv_timeout(KEEP_ALIVE_INTERVAL) {
                Ok(round) => break round,
                // An error can be ignored here, because the next round encounters it again.
                Err(RecvTimeoutError::Timeout) => drop(live.source.info("replication")),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        };
    }
}

fn some(
    live: &mut Comparison<'_>,
    keys: &[Key],
    go_on: &mut dyn FnMut(usize) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let by_database = keys.chunk_by(|left, right| left.0 == right.0);
    for keys in by_database.flat_map(|db_keys| db_keys.chunks(KEYS_PER_STEP)) {
        live.keys(keys[0].0, keys.iter().map(|(_, key)| &key[..]).collect(), Depth::Whole)?;
        go_on(0)?;
    }
    Ok(())
}

pub(super) fn all(
    live: &mut Comparison<'_>,
    databases: &[u64],
    go_on: &mut dyn FnMut(usize) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    // The source may have fewer databases than the cluster.
    let with_keys = live.source.info("keyspace")?.databases();
    for &db in databases {
        if with_keys.contains(&db) {
            live.all_of(Side::Source, db, go_on)?;
        }
        live.all_of(Side::Cluster, db, &mut |_| go_on(0))?;
    }
    Ok(())
}

/// Compares the next few keys of the source and of the cluster, continuing from `cursors`. The import normally detects
/// other clients' writes to the cluster by the nodes' write counters. This sample detects changes that those counters
/// cannot reveal.
fn sample(
    live: &mut Comparison<'_>,
    databases: &[u64],
    cursors: &mut BTreeMap<(Side, u64), String>,
) -> anyhow::Result<()> {
    let with_keys = live.source.info("keyspace")?.databases();
    for &db in databases {
        for side in
            with_keys.contains(&db).then_some(Side::Source).into_iter().chain([Side::Cluster])
        {
            let cursor = cursors.entry((side, db)).or_insert_with(|| "0".to_owned());
            live.page(side, db, cursor, Depth::Sample)?;
        }
    }
    Ok(())
}
