//! Scenes in which a group receives the same append twice, while the key's shard stays in that
//! group.

use super::theatre::{ShardTheatre, leading_server};
use crate::harness::{Overheard, Shards};
use crate::net::Leg;
use crate::record::FIRST_CLERK;
use crate::rt::{self, sleep};
use crate::scenes::stage::{SETTLE_TIME, wait_until};
use crate::suites::lab_2022::{A, Lab};

const KEY: &str = "0";
const ONCE: &str = "once";

/// A group's leader copies an append to its followers, and crashes before it can commit the append. The clerk
/// repeats the append at the next leader, whose log then holds it twice.
///
/// Finds a group that detects a repeated request in its handler, and not when it applies the request.
pub fn repeated_entry_4b(theatre: ShardTheatre<Shards>) {
    let ShardTheatre { service, simulated } = theatre;
    let lab = &Lab::new(service, "(4B, scene): a request is in the log twice", true, None);
    lab.admin().join(&[A]);
    let mut clerk = lab.client();
    clerk.put(KEY, "");
    sleep(SETTLE_TIME);

    let old = leading_server(&simulated, lab, A);
    let before = simulated.state(old).last_index();
    for follower in lab.servers_of(A) {
        simulated.network.set_holding((old, follower, Leg::Reply), true);
    }
    rt::scope(|scope| {
        scope.spawn(|| clerk.append(KEY, ONCE));
        let has_entry = |server| simulated.state(server).last_index() > before;
        wait_until(SETTLE_TIME, || lab.servers_of(A).all(has_entry));
        lab.group(A).crash1(old - lab.servers_of(A).start);
    });

    lab.set_hint(
        "a clerk retried an append at a new leader that already had it in its log: a retry must \
         keep the id of the original request, so that the duplicate is detected when it is \
         applied",
    );
    clerk.check(KEY, ONCE);
    lab.end();
}

/// A clerk repeats an append, as if the reply had been lost. Meanwhile the append has gone into a
/// snapshot, and all servers of its group have restarted.
///
/// Finds a snapshot without the deduplication table.
pub fn repeat_after_restart_4b(theatre: ShardTheatre<Shards>) {
    /// Enough for several snapshots.
    const PUTS: usize = 100;
    let name = "(4B, scene): an append is repeated after a restart";
    let lab = &Lab::new(theatre.service, name, true, Some(1000));
    lab.admin().join(&[A]);
    let mut other = lab.client();
    other.put(KEY, "");

    let requests = lab.overhear(|| lab.client().append(KEY, ONCE));
    let is_append = |it: &&Overheard| it.from >= FIRST_CLERK && lab.servers_of(A).contains(&it.to);
    let append = requests.iter().rfind(is_append).expect("the clerk must call its group");
    let to_each: Vec<_> = lab.servers_of(A).map(|to| Overheard { to, ..append.clone() }).collect();
    let repeat = || {
        lab.repeat(&to_each);
        sleep(SETTLE_TIME);
    };

    // First check plain deduplication. Otherwise a group that has none would fail later, with a
    // misleading message about its snapshots.
    repeat();
    other.check(KEY, ONCE);
    (0..PUTS).for_each(|nth| other.put("1", &nth.to_string()));

    lab.crash_group(A);
    lab.start_group(A);
    other.check(KEY, ONCE);
    repeat();
    lab.set_hint("a snapshot must also hold which requests were applied");
    other.check(KEY, ONCE);
    lab.end();
}
