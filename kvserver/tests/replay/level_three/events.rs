//! The events that the commands of level 3 produce: pub/sub messages, and whether an entry may wake a blocked client.
//!
//! A `KvMachine` passes these events to its listeners immediately, so a test could not inspect them. This log therefore
//! runs directly on a `Keyspace`.

use std::collections::BTreeSet;

use oarlock_keyspace::{Database, Keyspace, execute};
use oarlock_kvserver::Level;

use super::families::FAMILIES;
use super::scene::command;
use crate::transcript::Transcript;
use crate::workload::clients::Clients;

const SEED: u64 = 15;
const COMMANDS_PER_FAMILY: u64 = 400;

/// Some of the events that the log must have.
const EVENTS: [&str; 8] =
    ["expired", "hexpire", "hexpired", "hpersist", "new", "xgroup-create", "zadd", "sortstore"];

/// Executes commands of each family, and returns the digest of their messages.
pub(crate) fn replay(level: Level) -> u32 {
    let mut transcript = Transcript::default();
    let mut payloads = BTreeSet::new();
    for family in FAMILIES {
        let mut clients = Clients::new(SEED, family.vocabulary);
        let mut keyspace = Keyspace::default();
        keyspace.raise_level(level);
        keyspace.activity.is_on = true;
        execute(
            Database::writing(&mut keyspace, 1, None),
            &[command("CONFIG SET notify-keyspace-events KEAn")],
        );

        for index in 2..COMMANDS_PER_FAMILY {
            keyspace.clock = keyspace.clock.after(&clients.timestamp()).unwrap();
            keyspace.sweep(usize::MAX);
            keyspace.sweep_fields(index);
            let words = clients.any_command();
            execute(Database::writing(&mut keyspace, index, None), &[clients.command(words)]);

            for message in keyspace.take_messages() {
                transcript.note_bytes(
                    if message.is_sharded { "shard channel" } else { "channel" },
                    &message.channel,
                );
                transcript.note_bytes(
                    "payload",
                    &[&[message.is_sharded.into()], &*message.payload].concat(),
                );
                payloads.insert(message.payload.to_vec());
            }
            transcript.note(&format!(
                "news {}, {} bytes",
                keyspace.activity.has_events(),
                keyspace.charges.bytes
            ));
            transcript.note(&format!("{} steps", keyspace.charges.steps));
            keyspace.activity.reset();
        }
    }

    let missed: Vec<_> =
        EVENTS.iter().filter(|event| !payloads.contains(event.as_bytes())).collect();
    assert!(missed.is_empty(), "the log has no event {missed:?}");
    transcript.digest()
}
