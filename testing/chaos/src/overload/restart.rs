//! Measures how long all nodes take to restart: at several points while expiring keys are written,
//! and after running scripts that never finish.

use std::time::Instant;

use anyhow::ensure;

use super::nodes::Nodes;

const CLIENTS: usize = 4;
const KEYS_AT_ONCE: usize = 1000;
const TIME_TO_LIVE_SECONDS: u64 = 24 * 3600;
const ENDLESS_SCRIPTS: usize = 10;

pub(super) fn run(nodes: &mut Nodes, keys: usize, kills: usize) -> anyhow::Result<()> {
    for round in 0..kills {
        let written = keys * round / kills;
        let end = keys * (round + 1) / kills;
        let began = Instant::now();
        let (tally, peak_mib) = nodes.run_clients(CLIENTS, |nth, client| {
            (written + nth * KEYS_AT_ONCE..end).step_by(CLIENTS * KEYS_AT_ONCE).try_for_each(
                |first| {
                    let mut pipeline = redis::pipe();
                    for key in first..end.min(first + KEYS_AT_ONCE) {
                        let key = format!("session:{key}");
                        pipeline.set_ex(key, "0123456789abcdef", TIME_TO_LIVE_SECONDS).ignore();
                    }
                    client.send_with_retries(&pipeline)
                },
            )
        })?;
        let took = began.elapsed();
        let restart = nodes.restart()?;
        println!(
            "{end} keys: serving again after {restart:.1?}; written in {took:.1?}, at most {peak_mib} MiB: {tally}"
        );
    }

    let mut client = nodes.client(0);
    for _ in 0..ENDLESS_SCRIPTS {
        // Each script fails when it reaches the step limit.
        _ = client.send::<()>(redis::pipe().cmd("EVAL").arg("while true do end").arg(0));
    }
    println!("{ENDLESS_SCRIPTS} endless scripts: serving again after {:.1?}", nodes.restart()?);

    let (found,): (usize,) = nodes.client(0).send_with_retries(redis::pipe().cmd("DBSIZE"))?;
    ensure!(found == keys + 1, "found {found} keys, but expected {keys} and the probe key");
    Ok(())
}
