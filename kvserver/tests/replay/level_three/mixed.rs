//! Replays one generated log that mixes all kinds of entries. The log begins at feature level 1. By the time it is
//! raised to level 3 or above, the store has data, users and leased elements from level 2.

use std::time::Duration;

use oarlock_kvserver::sharding::Maintenance;
use oarlock_kvserver::{Batch, KvMachine, LeaseUpdate, Level, Op, Request};

use super::maintenance::{choice_of, pieces_of};
use super::scene::command;
use super::templates::{
    ALL_TYPES, FIELD_EXPIRY, FUNCTIONS, GEO, LATER, MORE_SETTINGS, MORE_USERS, STRINGS,
};
use crate::groups::one_of_several;
use crate::twin::Twin;
use crate::workload::clients::Clients;
use crate::workload::commands::{
    BLOCKING, CONSUMER_GROUPS, HASHES, KEYS, KEYS_OF_TYPES, LISTS, SETS, SETTINGS, SORTED_SETS,
    STREAMS, USERS, Vocabulary,
};
use crate::workload::marks::{Mark, Marks};
use crate::workload::store::Store;

const VOCABULARY: Vocabulary = Vocabulary {
    known: &[
        LISTS,
        BLOCKING,
        HASHES,
        SETS,
        SORTED_SETS,
        STREAMS,
        CONSUMER_GROUPS,
        KEYS,
        SETTINGS,
        USERS,
        STRINGS,
        FIELD_EXPIRY,
        GEO,
        FUNCTIONS,
        MORE_SETTINGS,
        MORE_USERS,
        ALL_TYPES,
    ],
    refused: LATER,
};

const STEPS_AT_LEVEL_ONE: usize = 50;
const STEPS_AT_LEVEL_TWO: usize = 400;
const STEPS_AT_LAST_LEVEL: usize = 3000;

/// Applies the log of `seed`. A second replica, which never restarts, must keep the same digest.
fn replay(level: Level, machine: fn() -> KvMachine, seed: u64) -> Store {
    let mut store = Store::new(machine(), Some(Twin::new(machine())));
    let mut clients = Clients::new(seed, VOCABULARY);
    (0..STEPS_AT_LEVEL_ONE).for_each(|_| clients.step(&mut store));
    store.apply(&Request::raise_level(Level::TWO)).unwrap();
    (0..STEPS_AT_LEVEL_TWO).for_each(|_| clients.step(&mut store));

    // Only the cases that the last level reaches count.
    store.marks = Marks::default();
    store.apply(&Request::raise_level(level)).unwrap();
    for _ in 0..STEPS_AT_LAST_LEVEL {
        clients.step(&mut store);
        take_step_of_level_three(&mut clients, &mut store);
    }
    assert!(store.machine().key_counts().evicted > 0, "seed {seed} has evicted no key");
    assert!(store.machine().key_counts().expired_fields > 0, "seed {seed} has swept no field");
    store
}

/// Now and then writes an entry that only level 3 has.
fn take_step_of_level_three(clients: &mut Clients, store: &mut Store) {
    let maintenance = match clients.random.below(200) {
        0 => Maintenance::MemberMemory(clients.random.pick(&[512 << 20, 600 << 20, 4 << 30])),
        1 => Maintenance::DiskLimit(Some(clients.random.pick(&[20_000, 1 << 30]))),
        2..=7 => Maintenance::DiskLimit(None),
        8 => {
            clients.wait(Duration::from_secs(3));
            Maintenance::Stall(clients.timestamp())
        }
        9..=16 => Maintenance::Resume,
        17 => Maintenance::DropPieces,
        18..=19 => return evict(clients, store),
        20 => return pause_with_lease(clients, store),
        21..=24 => return upload(clients, store),
        25..=34 => return extend_or_reset(clients, store),
        _ => return,
    };
    store.apply_maintenance(&maintenance).unwrap();
}

/// Lowers `maxmemory` for a moment, and evicts the keys of one type.
fn evict(clients: &mut Clients, store: &mut Store) {
    let keys = clients.random.pick(&KEYS_OF_TYPES).split('|');
    let choice = choice_of(store.machine(), keys, clients.random.chance(1, 2));
    clients.send(store, vec![command("CONFIG SET maxmemory 2kb maxmemory-policy allkeys-lfu")]);
    store.apply_maintenance(&Maintenance::Evict(choice)).unwrap();
    clients.send(store, vec![command("CONFIG SET maxmemory 0")]);
}

/// Pops an element and lets its lease expire, if the current settings make pops use leases.
fn pause_with_lease(clients: &mut Clients, store: &mut Store) {
    let mut batch = Batch::default();
    batch.takes_leases = true;
    batch.push(2, false);
    clients.send(
        store,
        vec![command("RPUSH {a}jobs job"), command("BLPOP {a}jobs 0"), Op::Batch(batch)],
    );
    clients.pause(store);
}

/// Sends a request in pieces, of which the last one is sometimes lost.
fn upload(clients: &mut Clients, store: &mut Store) {
    let ops = vec![clients.any_op()];
    let mut request = clients.request(ops);
    request.timestamp(clients.timestamp());

    let count = clients.random.pick(&[2, 3, 3, 3]);
    for piece in &pieces_of(&request, request.seq)[..count] {
        store.apply_maintenance(piece).unwrap();
    }
}

fn extend_or_reset(clients: &mut Clients, store: &mut Store) {
    if let Some(&receipt) = clients.receipts.last() {
        let update = clients.random.pick(&[LeaseUpdate::Extend, LeaseUpdate::Reset]);
        clients.send(store, vec![Op::UpdateLease { receipt, update }]);
    }
}

pub(crate) fn digest_in_one_group(level: Level) -> u32 {
    let store = replay(level, KvMachine::default, 13);

    // A snapshot with garbage is covered by the tests in `full_store` instead.
    store.marks.assert_all_reached_except(&[
        Mark::UnknownBeforeRaise,
        Mark::SnapshotWithGarbage,
        Mark::CrossSlot,
    ]);
    store.digest()
}

pub(crate) fn digest_in_one_of_several_groups(level: Level) -> u32 {
    let store = replay(level, one_of_several, 14);

    // In a sharded store, these commands bypass the session table, so none is recognised as a duplicate. The rarest
    // cases are covered by the unsharded log.
    store.marks.assert_all_reached_except(&[
        Mark::UnknownBeforeRaise,
        Mark::SnapshotWithGarbage,
        Mark::Duplicate,
        Mark::Forgotten,
        Mark::TransactionOverLimit,
    ]);
    store.digest()
}
