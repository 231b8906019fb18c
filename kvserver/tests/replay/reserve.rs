//! Fills a store and its reserve with the writes of different kinds of clients, at feature level 4 or higher.

use oarlock_keyspace::ClientFlags;
use oarlock_kvserver::sharding::Maintenance;
use oarlock_kvserver::{Batch, Level, Op};

use crate::level_three::scene::{Scene, Sent, command, show};

/// Sets the flags that the front end sends for one kind of client.
pub(crate) type Client = fn(&mut ClientFlags);

pub(crate) const PRODUCER: Client = |_| {};
pub(crate) const CONSUMER: Client = |flags| flags.is_consumer = true;
pub(crate) const REQUEUER: Client = |flags| flags.may_requeue = true;
pub(crate) const RESERVE_USER: Client = |flags| flags.is_reserve_user = true;

/// Sends `transaction`, a list of commands separated by `;`, as one client's transaction. Returns the last answer as
/// text.
pub(crate) fn send(scene: &mut Scene, client: Client, transaction: &str) -> String {
    let mut flags = ClientFlags::default();
    flags.wants_taken_answers = true;
    client(&mut flags);

    let mut ops: Vec<_> = transaction.split("; ").map(command).collect();
    let last = ops.len() - 1;
    let mut batch = Batch::default();
    batch.takes_slow_slot = true;
    batch.push_client(ops.len(), std::slice::from_ref(&(0..ops.len())), flags);
    ops.push(Op::Batch(batch));
    show(&scene.send(Sent::Alone, ops)[last])
}

pub(crate) fn is_refusal(shown: &str) -> bool {
    ["OutOfMemory", "DisksAreFull", "-OOM", "-MISCONF"].iter().any(|error| shown.contains(error))
}

/// Repeats `transaction` until the store refuses it, and checks that the first repetition was accepted. `#n` in the
/// text is replaced by the number of the repetition.
#[track_caller]
pub(crate) fn fill(scene: &mut Scene, client: Client, transaction: &str) {
    let mut texts = (0..400).map(|nth| transaction.replace("#n", &nth.to_string()));
    let taken = texts.position(|text| is_refusal(&send(scene, client, &text)));
    assert!(taken > Some(0), "{transaction} was taken {taken:?} times");
}

/// A store with a limit of 2 MB, which a producer has reached.
pub(crate) fn full_store(level: Level, are_disks_full: bool) -> Scene {
    let mut scene = Scene::at(level);
    scene.check("SET note abc", "+OK");
    scene.check("ZADD window 1 a 2 b", ":2");
    if are_disks_full {
        scene.maintenance(&Maintenance::DiskLimit(Some(2_000_000)));
    } else {
        scene.check("CONFIG SET maxmemory 2000000", "+OK");
    }
    fill(&mut scene, PRODUCER, "RPUSH queue <20000>");
    scene
}
