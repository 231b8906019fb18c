//! Compatibility tests for feature level 3: a node writes the same archive files as release 0.3.0, and a restore
//! produces the same states from them as that release did.
//!
//! The seeded log begins at level 1 and is raised twice, so the restore must replay each entry at its own level.

use std::cell::RefCell;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use oarlock_keyspace::eviction::Choice;
use oarlock_kvserver::resp::Protocol;
use oarlock_kvserver::sharding::{Key, LogHook as _, Maintenance};
use oarlock_kvserver::{
    Batch, Bytes, ClientId, KvMachine, Level, NodeClock, Now, Op, Request, Timestamp,
};
use oarlock_raft::{Digest, EntryKind, StateMachine as _};
use oarlock_rpc::codec::{self, Wire};
use oarlock_shards::node::FIRST;
use oarlock_storage::inspect::Scratch;
use oarlock_storage::{Entry, EntryId};
use oarlock_sync::random::{SplitMix64, mix};

use crate::archive::names::{archive_of, paths_in};
use crate::archive::queue::Queue;
use crate::archive::writer::Writer;
use crate::restore::{Moment, Observer, Restored, Sources, Until, replay};

const SEED: u64 = 4;
const CLUSTER: u64 = 7;
const NODE: u64 = 2;

/// The wall time at which the log begins.
const BEGINNING: Duration = Duration::from_secs(1_700_000_000);
const REQUEST_INTERVAL: Duration = Duration::from_millis(37);

/// Templates for the commands in the test log. `#` stands for a number, `%` for a long value, and `_` for a space
/// within an argument. The last commands exist only at feature level 3.
const COMMANDS: &str = "SET text# % PX 9#00; INCR count; RPUSH list % #; BLPOP list 0; HSET hash # %; SADD set #; \
    SPOP set; ZADD zset # #; XADD stream * job #; EVAL return_redis.call('set','lot',math.random(1e9)) 0; \
    ACL SETUSER user# on nopass; HPEXPIRE hash 9#0 FIELDS 1 #; GEOADD places 13.# 38 #; FCALL add 1 sum #; \
    XDELEX stream IDS 1 1-#";

const LIBRARY: &str = "#!lua name=shop\nredis.register_function('add', \
    function(keys, args) return redis.call('incrby', keys[1], args[1]) end)";

/// The log of the first group, as its leaders write it.
pub(super) struct Log {
    entries: Vec<Entry>,
    random: SplitMix64,
    term: u64,
    elapsed: Duration,
    clock_ahead: Duration,
}

impl Log {
    pub(super) fn seeded() -> Self {
        let mut log = Self {
            entries: Vec::new(),
            random: SplitMix64::new(SEED),
            term: 0,
            elapsed: Duration::ZERO,
            clock_ahead: Duration::ZERO,
        };
        log.elect();
        log.serve_clients(40);
        log.append(&Request::raise_level(Level::TWO));
        log.serve_clients(80);
        log.append(&Request::raise_level(Level::THREE));
        log.send(["FUNCTION", "LOAD", LIBRARY].map(Bytes::from).into());
        log.serve_clients(150);
        log.elect();
        log.keep_up();
        log.serve_clients(50);
        log
    }

    fn push(&mut self, kind: EntryKind, data: Vec<u8>) {
        let id = EntryId::new(self.entries.len() as u64 + 1, self.term);
        self.entries.push(Entry { id, tag: kind.tag(), data: data.into() });
    }

    pub(super) fn append(&mut self, entry: &impl Wire) {
        self.push(EntryKind::Command, codec::encode(entry).unwrap());
    }

    fn elect(&mut self) {
        self.term += 1;
        self.push(EntryKind::NoOp, Vec::new());
    }

    fn timestamp(&mut self) -> Timestamp {
        self.elapsed += REQUEST_INTERVAL;
        let wall = BEGINNING + self.elapsed + self.clock_ahead;
        NodeClock::default().timestamp(self.term, Now { monotonic: self.elapsed, wall })
    }

    fn request(&mut self, words: Vec<Bytes>) -> Request {
        let mut batch = Batch::default();
        batch.takes_leases = true;
        batch.push(1, false);
        let ops = vec![
            Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words },
            Op::Batch(batch),
        ];

        let seq = self.entries.len() as u64 + 1;
        let mut request =
            Request { client: ClientId { born: 0, nonce: 1 }, seq, acked_below: seq, ops };
        request.timestamp(self.timestamp());
        request
    }

    fn send(&mut self, words: Vec<Bytes>) {
        let request = self.request(words);
        self.append(&request);
    }

    pub(super) fn serve_clients(&mut self, requests: usize) {
        for _ in 0..requests {
            let template = self.random.pick(&COMMANDS.split("; ").collect::<Vec<_>>());
            let number = self.random.below(10).to_string();
            let fill = |word: &str| {
                word.replace('#', &number).replace('%', &number.repeat(5000)).replace('_', " ")
            };
            self.send(template.split(' ').map(|word| fill(word).as_str().into()).collect());
        }
    }

    /// Appends one entry of each kind of `Maintenance`. These include a large request that is logged in pieces, and
    /// that is longer than one block of an archive file.
    pub(super) fn keep_up(&mut self) {
        let request = self.request(vec!["SET".into(), "long".into(), vec![b'x'; 600_000].into()]);
        let bytes = codec::encode(&request).unwrap();
        for (nth, piece) in (0..).zip(bytes.chunks(bytes.len().div_ceil(2))) {
            self.append(&Maintenance::<Bytes>::Piece {
                upload: 1,
                nth,
                is_last: nth == 1,
                bytes: piece.into(),
            });
        }

        let words = "CONFIG SET maxmemory 500000 maxmemory-policy allkeys-lru".split(' ');
        self.send(words.map(Bytes::from).collect());
        let choice = Choice::new(vec![(Key::new(0, b"long", None), 0)], 600_000, false, false);
        let entries: [Maintenance; 6] = [
            Maintenance::MemberMemory(1 << 30),
            Maintenance::DiskLimit(Some(1 << 30)),
            Maintenance::Stall(self.timestamp()),
            Maintenance::Evict(choice),
            Maintenance::DropPieces,
            Maintenance::Resume,
        ];
        for entry in &entries {
            self.append(entry);
        }
    }
}

/// Archives `log` in `dir`. Two successive writers write half of it each, as if the node had restarted in between.
pub(super) fn write_archive(dir: &Path, Log { entries, .. }: &Log) {
    for entries in entries.chunks(entries.len().div_ceil(2)) {
        let queue = Arc::<Queue>::default();
        queue.take(FIRST.0, entries);
        queue.close(Duration::ZERO);
        Writer::new(queue, archive_of(dir, CLUSTER), NODE, Duration::MAX).run(dir, || Ok(true));
    }
}

/// Hashes the content of a file. A CRC would not do: each block of the file carries its own CRC, which cancels out in a
/// CRC of the whole file, so a change would go unnoticed.
pub(super) fn digest_of(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |digest, byte| mix(digest ^ u64::from(*byte)).wrapping_add(1))
}

struct Silent;

impl Observer for Silent {
    fn progress(&self, _: &dyn Fn() -> String) {}

    fn warn(&self, warning: &str) {
        panic!("the restore warns: {warning}");
    }
}

/// The store that a restore makes of the archive in `dir`.
pub(super) fn restore(dir: &Path, until: Until) -> KvMachine {
    let sources =
        Sources::choose(&[dir.to_owned()], &oarlock_bucket::Options::default(), None, until)
            .unwrap();
    let scratch = Arc::new(Scratch::beside(&dir.join("node"), u64::MAX));
    let restored = replay(&sources, until, &scratch, &Silent).unwrap();

    // Clear the state machine's extension data, which is not reproducible. It holds the lower bound for fencing tokens,
    // which a restore takes from this machine's clock.
    let mut machine = KvMachine::default();
    machine.replace_by_snapshot(&restored.snapshot).unwrap();
    machine.set_extension(Vec::new());
    machine
}

#[test]
fn the_files_of_an_archive_are_as_released() {
    let dir = tempfile::tempdir().unwrap();
    write_archive(dir.path(), &Log::seeded());

    let mut paths = paths_in(&dir.path().join(".archive-7/group-1")).unwrap();
    paths.sort();
    let describe = |path: &_| {
        let name = Path::file_name(path).unwrap().to_str().unwrap();
        let [first, last, _time, end] = name.split('-').collect::<Vec<_>>()[..] else {
            panic!("{name}")
        };
        format!("{first}-{last}-TIME-{end} {:016x}", digest_of(&fs::read(path).unwrap()))
    };
    let files: Vec<_> = paths.iter().map(|path| describe(path.as_path())).collect();
    let released = [
        "00000000000000000001-00000000000000000167-TIME-2.log a88d610e0c4f0df9",
        "00000000000000000168-00000000000000000334-TIME-2.log 847178849de4367f",
    ];
    assert_eq!(files, released, "seed {SEED}");
}

#[test]
fn an_archive_restores_to_the_released_states() {
    let dir = tempfile::tempdir().unwrap();
    write_archive(dir.path(), &Log::seeded());

    let after = |seconds| Until::Time(Moment::from_seconds(BEGINNING.as_secs() + seconds));
    let mut states = Vec::new();
    for (until, level, has_long_value) in [
        (after(1), Level::ONE, false),
        (after(4), Level::TWO, false),
        (after(9), Level::THREE, false),
        // These are the entries of the first and the last piece.
        (Until::Entry(FIRST, 276), Level::THREE, false),
        (Until::Entry(FIRST, 277), Level::THREE, true),
        (Until::End, Level::THREE, false),
    ] {
        let mut machine = restore(dir.path(), until);
        assert_eq!(machine.level(), level, "{until:?}");
        assert_eq!(machine.value(b"long").is_some(), has_long_value, "{until:?}");
        assert_eq!(machine.value(b"sum").is_some(), level == Level::THREE, "{until:?}");

        let digest = Digest::of(machine.view().unwrap()).unwrap();
        states.push(format!("{:016x} {digest}", digest_of(&machine.to_bytes())));
    }
    let released = [
        "a4051499240fdf00 da7f509f46f4295537b1d9106585e759",
        "f2af9e5aaf06d73e d6ba8cd89660d7dfce7f9f8da5f13418",
        "6c4570308d0451c9 bc92608dfc665cc2c3ff072f58913504",
        "e0c000a0882094e5 bf5dbe7946674a51461a89fd37f77e41",
        "39cbec11ac50820e f749c998e338fe81b5a68c51e44e30e0",
        "50d333c293a6e4e6 5b7ccd1f46828bc67f0d0b25a2367bcd",
    ];
    assert_eq!(states, released, "seed {SEED}");
}

#[test]
fn a_restore_continues_past_a_clock_that_was_ahead_and_reports_it() {
    let mut log = Log::seeded();
    log.clock_ahead = Duration::from_secs(7200);
    log.serve_clients(10);
    log.clock_ahead = Duration::ZERO;
    log.serve_clients(10);
    let last_wanted = log.entries.len();
    let until = Until::Time(Moment((BEGINNING + log.elapsed).as_micros().try_into().unwrap()));
    log.serve_clients(10);

    let dir = tempfile::tempdir().unwrap();
    write_archive(dir.path(), &log);
    let options = oarlock_bucket::Options::default();
    let sources = Sources::choose(&[dir.path().to_owned()], &options, None, until).unwrap();
    let scratch = Arc::new(Scratch::beside(&dir.path().join("node"), u64::MAX));
    let restored = replay(&sources, until, &scratch, &Silent).unwrap();

    let description = &restored.descriptions[0];
    assert!(description.contains(&format!("up to entry {last_wanted},")), "{description}");
    assert!(restored.clock_doubt.unwrap().contains("more than once"));
}

const GAP: Duration = Duration::from_secs(7200);
const AFTER_FIVE: Duration = REQUEST_INTERVAL.saturating_mul(5);

#[derive(Default)]
struct Warnings(RefCell<Vec<String>>);

impl Observer for Warnings {
    fn progress(&self, _: &dyn Fn() -> String) {}

    fn warn(&self, warning: &str) {
        self.0.borrow_mut().push(warning.to_owned());
    }
}

/// Restores to the time `offset` after the last request that precedes `event`. Also returns the warnings.
fn restore_after(offset: Duration, event: fn(&mut Log)) -> (Restored, Vec<String>) {
    let mut log = Log::seeded();
    let target = BEGINNING + log.elapsed + offset;
    let until = Until::Time(Moment(target.as_micros().try_into().unwrap()));
    event(&mut log);
    log.serve_clients(10);

    let dir = tempfile::tempdir().unwrap();
    write_archive(dir.path(), &log);
    let options = oarlock_bucket::Options::default();
    let sources = Sources::choose(&[dir.path().to_owned()], &options, None, until).unwrap();
    let scratch = Arc::new(Scratch::beside(&dir.path().join("node"), u64::MAX));
    let warnings = Warnings::default();
    let restored = replay(&sources, until, &scratch, &warnings).unwrap();
    (restored, warnings.0.take())
}

fn set_clock_forward(log: &mut Log) {
    log.clock_ahead = GAP;
}

#[test]
fn a_restore_reports_a_target_that_the_clock_skipped_even_if_it_was_never_corrected() {
    let (restored, _) = restore_after(AFTER_FIVE, set_clock_forward);
    assert!(restored.clock_doubt.unwrap().contains("was set forward"));
}

#[test]
fn a_restore_warns_of_a_jump_in_time_that_may_be_an_outage_or_a_correction() {
    let restart: fn(&mut Log) = |log| {
        log.elect();
        set_clock_forward(log);
    };
    for (offset, event, words) in [
        (AFTER_FIVE, restart, "The leader changed"),
        (GAP + AFTER_FIVE, restart, "The leader changed"),
        (GAP + AFTER_FIVE, set_clock_forward, "The clock was set forward"),
    ] {
        let (restored, warnings) = restore_after(offset, event);
        assert_eq!(restored.clock_doubt, None);
        let [warning] = &warnings[..] else { panic!("{warnings:?}") };
        assert!(warning.contains(words), "{warning}");
    }

    let (_, warnings) = restore_after(AFTER_FIVE, restart);
    for words in ["from 2023-11-14T22:13:3", "to 2023-11-15T00:13:3", "`--until 2023-11-15T00:13:3"]
    {
        assert!(warnings[0].contains(words), "{warnings:?}");
    }
}

#[test]
fn a_restore_does_not_warn_of_a_jump_in_time_that_cannot_affect_it() {
    let idle: fn(&mut Log) = |log| log.elapsed += GAP;
    let election: fn(&mut Log) = |log| {
        log.elect();
        log.elapsed += Duration::from_secs(4);
    };
    let corrected: fn(&mut Log) = |log| {
        log.clock_ahead = Duration::from_secs(60);
        log.serve_clients(1);
        log.clock_ahead = Duration::ZERO;
        log.serve_clients(1);
        log.elapsed += GAP;
    };
    for (offset, event) in [
        (AFTER_FIVE, idle),
        (Duration::ZERO, set_clock_forward),
        (Duration::from_secs(4) + AFTER_FIVE, election),
        (GAP + AFTER_FIVE, corrected),
    ] {
        let (restored, warnings) = restore_after(offset, event);
        assert_eq!((restored.clock_doubt, warnings), (None, Vec::new()), "{offset:?}");
    }
}
