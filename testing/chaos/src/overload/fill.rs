//! Writes more values than memory holds, kills all nodes, and reads every value back.

use std::ops::Range;
use std::time::Instant;

use anyhow::ensure;

use super::nodes::Nodes;

const CLIENTS: usize = 8;

/// The size of a pipeline's values, unless one value is larger.
const PIPELINE_BYTES: usize = 1 << 20;

pub(super) fn run(nodes: &mut Nodes, data_bytes: usize, value_bytes: usize) -> anyhow::Result<()> {
    let keys = data_bytes / value_bytes;
    let keys_at_once = PIPELINE_BYTES.div_ceil(value_bytes);
    let pipelines_of = |client: usize| {
        let firsts = (client * keys_at_once..keys).step_by(CLIENTS * keys_at_once);
        firsts.map(move |first| -> Range<usize> { first..keys.min(first + keys_at_once) })
    };
    let value = |key: usize| key.to_le_bytes().repeat(value_bytes / size_of::<usize>());

    let began = Instant::now();
    let (tally, peak_mib) = nodes.run_clients(CLIENTS, |nth, client| {
        pipelines_of(nth).try_for_each(|keys| {
            let mut pipeline = redis::pipe();
            keys.for_each(|key| _ = pipeline.set(key, value(key)));
            client.send_with_retries(&pipeline)
        })
    })?;
    println!("{keys} values written in {:.1?}, at most {peak_mib} MiB: {tally}", began.elapsed());
    println!("all nodes killed, and serving again after {:.1?}", nodes.restart()?);

    let began = Instant::now();
    let (tally, peak_mib) = nodes.run_clients(CLIENTS, |nth, client| {
        pipelines_of(nth).try_for_each(|keys| {
            let mut pipeline = redis::pipe();
            keys.clone().for_each(|key| _ = pipeline.get(key));
            let found: Vec<Vec<u8>> = client.send_with_retries(&pipeline)?;
            ensure!(found.into_iter().eq(keys.clone().map(value)), "keys {keys:?} have changed");
            Ok(())
        })
    })?;
    println!("{keys} values read in {:.1?}, at most {peak_mib} MiB: {tally}", began.elapsed());
    Ok(())
}
