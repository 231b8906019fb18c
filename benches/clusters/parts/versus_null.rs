//! Oarlock beside the null server: how close a cluster comes to the limits of this machine.

use std::fmt::Write as _;

use super::versus::{CLIENTS, REQUESTS, take_turns};
use crate::document::grouped;
use crate::harness::load::{closed_loop, median_of, median_ratio};
use crate::harness::nodes::Nodes;
use crate::harness::system::System;
use crate::plan::Plan;

const HEAD: &str = "### Beside a null server\n\n\
    The null server replicates and syncs puts without a consensus protocol, and answers gets from a \
    map. Values have 256 bytes, and each client waits for its answer.\n\n\
    | request | clients | Oarlock | null server | ratio | Oarlock's CPU, µs each | null server's |\n\
    |---|---|---|---|---|---|---|\n";

/// Returns the table of rates and processor times.
pub(crate) fn puts_and_gets(plan: &Plan) -> String {
    let clusters =
        [System::Oarlock, System::NullServer].map(|system| Nodes::start(system, 3, &plan.dir));

    let mut table = HEAD.to_owned();
    for (name, kind, reads) in REQUESTS {
        for clients in CLIENTS {
            let by_system = take_turns(plan, &clusters, &closed_loop(clients, reads));
            let ours = &by_system[0];
            let null = &by_system[1];
            _ = writeln!(
                table,
                "| {name} | {clients} | {} | {} | {:.2} | {:.0} | {:.0} |",
                grouped(median_of(ours, |f| f.per_second(kind))),
                grouped(median_of(null, |f| f.per_second(kind))),
                median_ratio(ours, null, kind),
                median_of(ours, |f| f.server_us),
                median_of(null, |f| f.server_us),
            );
        }
    }
    table
}
