//! Writes large values, so that logs are compacted. It writes far more while a disk is full or a snapshot is
//! slow, because a node lags only once its spare segments are used up, or its leader's log has moved on.

use oarlock_kernel::elapsed;

use crate::engine::random::millis;
use crate::nodes::client::{Clients, TAGS};
use crate::nodes::world::{Fault, World};

const VALUE_BYTES: usize = 24 << 10;

/// How much is written at the beginning of such a fault: more than all segments that a node has
/// preallocated.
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

        // A pub/sub message is a log entry in one group, but is not part of any state. So no
        // snapshot or slot migration has to carry it.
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
