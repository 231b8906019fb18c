//! Scenes in which a clerk reads at a leader that does not know that it is deposed.

use super::theatre::ShardTheatre;
use crate::harness::{Peer, Servers, ShardCluster, Shards, StoredShards};
use crate::record::FIRST_CLERK;
use crate::rt::{self, sleep};
use crate::scenes::stage::{SETTLE_TIME, leader_of, wait_until};
use crate::simulated::Simulated;
use crate::suites::lab_2022::{A, B};
use crate::suites::lab_2025::FIRST;
use crate::suites::{ELECTION_TIMEOUT, lab_2022, lab_2025};
use crate::trace;

/// Cuts the leader of `servers` off from the other servers, and from all clerks but `reader`. Then
/// calls `write`, which the other servers handle. As soon as the write is acknowledged, calls
/// `read`, which goes to the old leader. A second later, the partition is healed.
fn read_at_deposed_leader(
    simulated: &Simulated,
    cluster: &ShardCluster,
    servers: &Servers<impl Peer + Clone>,
    reader: usize,
    write: impl FnOnce(),
    read: impl FnOnce() + Send,
) {
    // Give the leader time to commit an entry of its own term. Before that, even a leader that
    // wrongly serves reads from its local state may refuse to do so.
    sleep(SETTLE_TIME);
    let position = leader_of(simulated, servers);
    let numbers = servers.numbers();
    let old = numbers.start + position;
    let is_barred = move |from, to| {
        from >= FIRST_CLERK && numbers.contains(&to) && (from == reader) != (to == old)
    };

    trace!("TEST", "clerk {} reaches only S{old}, and no other clerk does", reader - FIRST_CLERK);
    servers.disconnect(position);
    rt::scope(|scope| {
        simulated.network.bar(is_barred, || {
            write();
            cluster.set_hint(&format!(
                "a clerk read at S{old}, which was cut off while a new leader acknowledged a \
                 write: a deposed leader does not know that its state is stale, so put each read \
                 into the log"
            ));
            let read = scope.spawn(read);
            wait_until(ELECTION_TIMEOUT, || read.is_finished());
        });
        servers.connect_all();
    });
}

/// A clerk asks a deposed leader of the controller for the newest configuration.
///
/// Finds a controller that answers a query from its local state, without putting the query through
/// the log.
pub fn deposed_leader_4a(theatre: ShardTheatre<Shards>) {
    let ShardTheatre { service, simulated } = theatre;
    let lab = &lab_2022::Lab::controller(service, "(4A, scene): a query at a deposed leader", true);
    let mut reader = lab.admin();
    let before = reader.join(&[A]).query(None).num;

    let party = reader.party;
    let write = || _ = lab.admin().join(&[B]);
    let read = || {
        let num = reader.query(None).num;
        if num <= before {
            lab.fail(&format!("Query(None) returned configuration {num}, without Join([{B}])"));
        }
    };
    read_at_deposed_leader(&simulated, lab, &lab.root, party, write, read);
    lab.end();
}

/// A clerk asks a deposed leader of a group for a key that the new leader has changed.
///
/// Finds a leader that answers a get from its own state.
pub fn deposed_leader_4b(theatre: ShardTheatre<Shards>) {
    let ShardTheatre { service, simulated } = theatre;
    let lab = &lab_2022::Lab::new(service, "(4B, scene): a get at a deposed leader", true, None);
    lab.admin().join(&[A]);
    let mut reader = lab.client();
    reader.put("k", "old");

    let party = reader.party;
    let write = || lab.client().put("k", "new");
    let read = || reader.check("k", "new");
    read_at_deposed_leader(&simulated, lab, &lab.group(A), party, write, read);
    lab.end();
}

/// As [`deposed_leader_4b`], for the groups of lab 5.
pub fn deposed_leader_5a(theatre: ShardTheatre<StoredShards>) {
    let ShardTheatre { service, simulated } = theatre;
    let lab = &lab_2025::Lab::new(service, "(5A, scene): a get at a deposed leader", true);
    let mut reader = lab.client();
    reader.check(0);

    let party = reader.party;
    let write = || lab.put_all();
    let read = || reader.check(0);
    read_at_deposed_leader(&simulated, lab, &lab.group(FIRST), party, write, read);
    lab.end();
}
