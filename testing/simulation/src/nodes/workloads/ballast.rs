//! Writes large values, so that the nodes take snapshots and compact their logs.
//!
//! The workload writes far more while a disk is full or a snapshot is slow, because those faults have no effect
//! otherwise. A node with a full disk falls behind only when it has used up its preallocated log segments. A node needs
//! a snapshot only when its leader has compacted the entries that it lacks.

use oarlock_kernel::elapsed;

use crate::engine::random::millis;
use crate::nodes::client::{Clients, TAGS};
use crate::nodes::world::{Fault, World};

const VALUE_BYTES: usize = 24 << 10;

/// The number of bytes that are written when a disk becomes full or a snapshot becomes slow. It exceeds the total size
/// of the log segments that a node has preallocated.
const BURST_BYTES: usize = 1 << 20;

pub(super) fn run(world: &'static World) {
    let value = "b".repeat(VALUE_BYTES);
    let mut clients = Clients::new(world);
    let mut burst_bytes = 0;
    while world.has_faults() {
        let faults = world.faults_during(elapsed()..elapsed());
        let lagging = faults.into_iter().find_map(|fault| match fault {
            Fault::FullDisk(node) | Fault::SlowSnapshot(node) | Fault::EmptyDirectory(node) => {
                Some(node)
            }
            _ => None,
        });
        let client = clients.any();
        if Some(client.node) == lagging {
            world.pause(millis(1)..millis(20));
            continue;
        }

        // Use `PUBLISH` half of the time. A pub/sub message makes one group's log grow, but adds nothing to the stored
        // data, so snapshots and slot migrations stay small.
        if world.permille(500) {
            client.ask_words(&["PUBLISH", "{a}ballast", &value]);
        } else {
            client.ask_words(&["SPUBLISH", &format!("{}ballast", world.pick(&TAGS)), &value]);
        }

        burst_bytes = if lagging.is_some() { burst_bytes + VALUE_BYTES } else { 0 };
        let is_in_burst = (1..BURST_BYTES).contains(&burst_bytes);
        world.pause(if is_in_burst { millis(1)..millis(20) } else { millis(100)..millis(600) });
    }
}
