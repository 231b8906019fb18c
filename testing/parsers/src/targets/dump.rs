//! Fuzzes `RESTORE`. A value that it accepts must be readable and writable, and its `DUMP` must
//! restore to the same value.
//!
//! The input is a payload without its version and checksum, which the target adds.

use crc::{CRC_64_REDIS, Crc};
use oarlock_keyspace::VALUE_BYTES_MAX;
use oarlock_keyspace::rdb_file::RdbReader;
use oarlock_kvserver::Level;
use oarlock_kvserver::command::{Error, Value};

use crate::store::{SingleReplicaStore, SlowCommands};
use crate::test_data::text_of;

static CRC: Crc<u64> = Crc::<u64>::new(&CRC_64_REDIS);

const VERSION: u16 = 11;

/// The version and the checksum.
const TRAILER_BYTES: usize = 10;

/// Commands for the values of one type, in which `k` stands for the key.
struct Exercise {
    kind: &'static str,
    /// These must succeed.
    reads: &'static [&'static str],
    /// These may fail.
    writes: &'static [&'static str],
}

const EXERCISES: [Exercise; 6] = [
    Exercise {
        kind: "string",
        reads: &["GET k"],
        writes: &["PFCOUNT k", "PFADD k a", "PFMERGE other k", "INCRBYFLOAT k 0.1", "APPEND k a"],
    },
    Exercise {
        kind: "list",
        reads: &["LLEN k", "LRANGE k 0 -1", "SORT_RO k ALPHA"],
        writes: &["LINSERT k AFTER a b", "LREM k 0 1", "LMOVE k k LEFT RIGHT", "LTRIM k 1 -2"],
    },
    Exercise {
        kind: "set",
        reads: &["SCARD k", "SORT_RO k ALPHA"],
        writes: &["SADD k 5", "SPOP k 2", "SUNIONSTORE other k k"],
    },
    Exercise {
        kind: "hash",
        reads: &["HLEN k", "HGETALL k"],
        writes: &["HINCRBY k f 1", "HINCRBYFLOAT k f 0.5", "HDEL k f 2"],
    },
    Exercise {
        kind: "zset",
        reads: &["ZRANGE k 0 -1 WITHSCORES", "ZCOUNT k -1 1", "ZRANGEBYLEX k - +"],
        writes: &["ZINCRBY k inf a", "ZUNIONSTORE other 2 k k WEIGHTS 0 -1", "ZPOPMAX k 2"],
    },
    Exercise {
        kind: "stream",
        reads: &["XRANGE k - +", "XINFO GROUPS k", "XINFO STREAM k FULL"],
        writes: &[
            "XPENDING k g",
            "XREADGROUP GROUP g c STREAMS k 0",
            "XREADGROUP GROUP g c STREAMS k >",
            "XAUTOCLAIM k g other 0 0",
            "XREADGROUP GROUP g c CLAIM 0 STREAMS k >",
            "XTRIM k MAXLEN 3 ACKED",
            "XADD k MAXLEN 3 DELREF * f v",
            "XADD k * f v",
            "XGROUP DELCONSUMER k g c",
            "XTRIM k MAXLEN 1",
            "XINFO STREAM k FULL",
        ],
    },
];

pub(super) fn run(input: &[u8]) -> bool {
    let mut payload = [input, &VERSION.to_le_bytes()].concat();
    payload.extend(CRC.checksum(&payload).to_le_bytes());

    // Feature level 1 uses a different decoder.
    let level_one = SingleReplicaStore::new(Level::ONE, SlowCommands::Executed);
    let as_string = restore(&level_one, b"a", &payload).and_then(|_| level_one.ask(&["GET", "a"]));

    let store = SingleReplicaStore::new(Level::HIGHEST, SlowCommands::Executed);
    if restore(&store, b"a", &payload).is_err() {
        return false;
    }
    if as_string.is_ok() {
        assert_eq!(store.ask(&["GET", "a"]), as_string);
    }

    let kind = RdbReader::visit_payload(&payload, |_| {}).expect("an import reads the value too");
    let kind = kind.expect("a store has the value's type").name();
    let exercise = EXERCISES.iter().find(|it| it.kind == kind).expect("each type has an exercise");
    check_copy(&store, exercise);

    for line in exercise.writes {
        drop(ask_about(&store, "a", line));
    }
    store.replica.lock().check();
    true
}

/// Copies the key `a` with `DUMP` and `RESTORE`, and compares the copy with the original.
fn check_copy(store: &SingleReplicaStore, exercise: &Exercise) {
    let Ok(Value::Bytes(dumped)) = store.ask(&["DUMP", "a"]) else { panic!("it has no DUMP") };
    if dumped.len() > VALUE_BYTES_MAX {
        return;
    }

    restore(store, b"b", &dumped).expect("a DUMP can be restored");
    for line in exercise.reads.iter().chain(&["DUMP k"]) {
        let original = ask_about(store, "a", line).expect(line);
        assert_eq!(ask_about(store, "b", line), Ok(original), "{line}");
    }
}

pub(super) fn restore(
    store: &SingleReplicaStore,
    key: &[u8],
    payload: &[u8],
) -> Result<Value, Error> {
    store.ask(&[b"RESTORE", key, b"0", payload, b"REPLACE"])
}

fn ask_about(store: &SingleReplicaStore, key: &str, line: &str) -> Result<Value, Error> {
    let words: Vec<&str> =
        line.split(' ').map(|word| if word == "k" { key } else { word }).collect();
    store.ask(&words)
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let recording = text_of("kvserver/keyspace/testdata/dumps.txt");
    let lines =
        recording.lines().filter(|line| !line.starts_with('#') && !line.starts_with("expiring"));
    let from_hex = |digits: &str| -> Vec<u8> {
        let byte_at = |at| u8::from_str_radix(&digits[at..at + 2], 16).expect("two digits");
        (0..digits.len()).step_by(2).map(byte_at).collect()
    };
    let mut payloads: Vec<Vec<u8>> =
        lines.filter_map(|line| line.rsplit(' ').next()).map(from_hex).collect();

    let store = SingleReplicaStore::new(Level::HIGHEST, SlowCommands::Executed);
    let writes = ["SET k 1.5", "PFADD k a b", "RPUSH k a 1", "XADD k 1 f v"];
    for line in writes {
        ask_about(&store, line, line).expect(line);
        payloads.push(store.ask(&["DUMP", line]).and_then(Value::to).expect("the key has a DUMP"));
    }

    for payload in &mut payloads {
        payload.truncate(payload.len() - TRAILER_BYTES);
    }
    payloads
}
