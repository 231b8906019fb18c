//! Each family of commands has a log and a digest of its own, so that a failure names the family.
//!
//! A log sends the family's commands directly, in batches and from scripts, with valid and invalid arguments. It also
//! has a few commands of other families, which create the data that it needs.

use std::collections::BTreeSet;

use oarlock_keyspace::commands::DATA_COMMANDS;
use oarlock_kvserver::{Answer, Bytes, Level, Op};

use super::scene::{Scene, Sent, command};
use super::templates::{
    ALL_TYPES, BITS, BLOCKING_LISTS, DATABASES, DUMPS, FIELD_EXPIRY, FUNCTIONS, GEO, HYPERLOGLOG,
    KEYS_OF_ANY_TYPE, LATER, MORE_CONSUMER_GROUPS, MORE_HASHES, MORE_SETTINGS, MORE_SORTED_SETS,
    MORE_STREAMS, MORE_USERS, PUBLISH, SCRIPTS, SOME_STRINGS, SORT, STRINGS, WITHOUT_SUCCESS,
};
use crate::workload::commands::{
    CALLER, CONSUMER_GROUPS, HASHES, LISTS, SETS, SETTINGS, SORTED_SETS, STREAMS, USERS, Vocabulary,
};
use crate::workload::marks::names_in;

const SEED: u64 = 12;

/// The commands of a family, and the length of its log.
pub(crate) struct Family {
    pub(crate) name: &'static str,
    pub(super) vocabulary: Vocabulary,
    steps: usize,
}

pub(crate) const fn family(
    name: &'static str,
    steps: usize,
    known: &'static [&'static str],
) -> Family {
    Family { name, vocabulary: Vocabulary { known, refused: LATER }, steps }
}

pub(crate) const FAMILIES: [Family; 20] = [
    family("strings", 1200, &[STRINGS]),
    family("bits", 1200, &[BITS, SOME_STRINGS]),
    family("keys", 1200, &[KEYS_OF_ANY_TYPE, KEYS_OF_ANY_TYPE, ALL_TYPES]),
    family("databases", 600, &[DATABASES, ALL_TYPES, ALL_TYPES]),
    family("lists", 1200, &[LISTS, LISTS, BLOCKING_LISTS]),
    family("hashes", 1200, &[HASHES, HASHES, MORE_HASHES]),
    family("field expiry", 2000, &[FIELD_EXPIRY, FIELD_EXPIRY, HASHES]),
    family("sets", 1200, &[SETS]),
    family("sorted sets", 2000, &[SORTED_SETS, SORTED_SETS, MORE_SORTED_SETS]),
    family("geo", 1200, &[GEO]),
    family("streams", 1200, &[STREAMS, STREAMS, MORE_STREAMS]),
    family("consumer groups", 2000, &[CONSUMER_GROUPS, CONSUMER_GROUPS, MORE_CONSUMER_GROUPS]),
    family("hyperloglog", 300, &[HYPERLOGLOG]),
    family("sort", 600, &[SORT]),
    family("dump and restore", 1200, &[DUMPS, ALL_TYPES]),
    family("scripts", 600, &[SCRIPTS]),
    family("functions", 700, &[FUNCTIONS]),
    family("settings", 500, &[SETTINGS, MORE_SETTINGS]),
    family("users", 600, &[USERS, MORE_USERS]),
    family("publish", 100, &[PUBLISH]),
];

/// Applies the log of `family`, and returns its digest.
pub(crate) fn replay_at(level: Level, family: &Family) -> u32 {
    let mut scene = Scene::seeded(level, SEED, family.vocabulary);
    let mut last = Bytes::default();
    for _ in 0..family.steps {
        let mut words = scene.clients.any_command();
        for word in words.iter_mut().filter(|word| ***word == *b"<last>") {
            word.clone_from(&last);
        }

        let is_kept = has_reply_to_keep(&words);
        let answer = send(&mut scene, words);
        if is_kept && let Some(bulk) = bulk_in(&answer) {
            last = bulk;
        }
    }

    scene.store.marks.assert_all_commands_succeeded(family.vocabulary);

    let lists: BTreeSet<_> = family.vocabulary.known.iter().collect();
    for template in lists.into_iter().flat_map(|templates| templates.split("; ")) {
        send_with_each_mistake(&mut scene, template);
    }
    scene.digest()
}

/// Sends systematically wrong versions of each command of `template`, because random arguments alone would miss some
/// errors. The command is truncated at each argument in turn. Each argument is also replaced by the name of a key of
/// another type, which is invalid as a number or an option too.
fn send_with_each_mistake(scene: &mut Scene, template: &str) {
    /// Further arguments only repeat earlier ones.
    const WORDS_MAX: usize = 12;

    let (names, arguments) = template.split_once(' ').unwrap_or((template, "extra"));
    for name in names.split('|') {
        let mut words = scene.clients.fill(&format!("{name} {arguments}"));
        words.truncate(WORDS_MAX);

        let mut ops: Vec<_> =
            ["DEL a-list", "RPUSH a-list 1", "SET a-string 1"].map(command).into();
        for at in 1..words.len() {
            ops.push(scene.clients.command(words[..at].to_vec()));
            for key in ["a-list", "a-string"] {
                let mut wrong = words.clone();
                wrong[at] = key.into();
                ops.push(scene.clients.command(wrong));
            }
        }
        scene.send(Sent::InSlowSlot, ops);
    }
}

/// Sends the command in one of the ways in which a command reaches the store.
fn send(scene: &mut Scene, words: Vec<Bytes>) -> Answer {
    let op = match scene.clients.random.below(20) {
        0..=2 => Op::eval(CALLER, &["{a}list".into()], &words),
        _ => scene.clients.command(words),
    };
    let sent = scene.clients.random.pick(&[Sent::Alone, Sent::InBatch, Sent::InSlowSlot]);
    scene.send(sent, vec![op]).remove(0)
}

/// Whether the reply to this command is saved, to be substituted for the placeholder `<last>` in later commands.
fn has_reply_to_keep(words: &[Bytes]) -> bool {
    let begins_with = |names: &[&str]| {
        words
            .iter()
            .map(|word| &**word)
            .take(names.len())
            .eq(names.iter().map(|name| name.as_bytes()))
    };
    begins_with(&["DUMP"]) || begins_with(&["FUNCTION", "DUMP"]) || begins_with(&["SCRIPT", "LOAD"])
}

/// The bytes of a reply that is one string.
fn bulk_in(answer: &Answer) -> Option<Bytes> {
    let Answer::Reply(reply) = answer else { return None };
    let rest = reply.strip_prefix(b"$")?.splitn(2, |byte| *byte == b'\n').nth(1)?;
    rest.strip_suffix(b"\r\n").map(Bytes::from)
}

/// The test of each family checks that all its commands have succeeded.
#[test]
fn every_command_of_level_three_is_in_a_family() {
    let mut names = names_in(&[WITHOUT_SUCCESS]);
    names.extend(FAMILIES.iter().flat_map(|family| names_in(family.vocabulary.known)));

    let rows = DATA_COMMANDS.rows().iter().filter(|row| row.level <= Level::THREE);
    let missing: Vec<_> = rows
        .filter(|row| DATA_COMMANDS.subcommands(row).is_empty())
        .map(|row| row.name.to_uppercase().replace('|', " "))
        .filter(|name| !names.contains(name))
        .collect();
    assert!(
        missing.is_empty(),
        "no family has {missing:?}; a new command needs a level above 3 in its row"
    );
}

#[test]
fn commands_that_never_succeed_replay_as_released() {
    let mut scene = Scene::new();
    scene.check("SET key value", "+OK");
    for line in WITHOUT_SUCCESS.split("; ") {
        scene.check(line, "-");
    }
    scene.check("CONFIG SET maxmemory-policy allkeys-lfu", "+OK");
    scene.check("OBJECT FREQ key", "only the leader counts reads");
    assert_eq!(scene.digest(), 0x4199_793c);
}
