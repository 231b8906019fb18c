//! Tests of `DUMP` and `RESTORE` with payloads from Redis and Valkey, with Oarlock's own, and with corrupt ones.

use std::io::Cursor;

use super::file::{FileError, Obstacle, Part, RdbReader, RdbWriter, Record};
use super::payload::{CRC, dump};
use crate::collection::tests::TestStore;
use crate::keyspace::Keyspace;
use crate::level::Level;

const BAD_FORMAT: &str = "-ERR Bad data format";

/// The name of each value, its server, and its payload.
fn samples() -> impl Iterator<Item = (&'static str, &'static str, Vec<u8>)> {
    let lines = include_str!("../../testdata/dumps.txt").lines();
    lines.filter(|line| !line.starts_with('#')).map(|line| {
        let words: Vec<_> = line.split(' ').collect();
        let byte_at = |at| u8::from_str_radix(&words[2][at..at + 2], 16).unwrap();
        (words[0], words[1], (0..words[2].len()).step_by(2).map(byte_at).collect())
    })
}

/// A type and a value, with a version and the right checksum.
fn sealed(value: &[u8]) -> Vec<u8> {
    let content = [value, &[9, 0]].concat();
    [&content[..], &CRC.checksum(&content).to_le_bytes()].concat()
}

fn unsealed(payload: &[u8]) -> Vec<u8> {
    payload[..payload.len() - 10].to_vec()
}

fn restore(store: &mut TestStore, payload: &[u8]) -> String {
    store.call([b"RESTORE".as_slice(), b"k", b"0", payload, b"REPLACE"])
}

fn dump_of(store: &mut TestStore) -> Vec<u8> {
    dump(&store.data(), b"k").unwrap().unwrap()
}

fn contents_of(value: &str) -> &'static str {
    match value {
        "list" => {
            "LRANGE k 0 2; LTRIM k 3 6 => *3 $1 a $1 7 $4 -100 +OK
             LRANGE k 0 -1 => *4 $4 5000 $6 -70000 $7 9000000 $11 -5000000000"
        }
        "set" => "SCARD k; SMISMEMBER k a 1 => :2 *2 :1 :1",
        "intset" => "SMEMBERS k => *2 $6 -70000 $1 5",
        "hash" => "HLEN k; HMGET k f 2 => :2 *2 $1 1 $1 v",
        "zset" => "ZRANGE k 0 -1 WITHSCORES => *6 $1 b $4 -inf $1 a $3 1.5 $1 7 $1 3",
        "stream" => {
            "XRANGE k - + => *2 *2 $3 1-5 *2 $1 f $1 a *2 $3 3-1 *4 $1 g $1 c $1 h $1 4
             XPENDING k g; XGROUP CREATECONSUMER k g bob => *4 :2 $3 1-5 $3 2-0 *1 *2 $3 ann $1 2 :0
             XREADGROUP GROUP g bob STREAMS k > => *1 *2 $1 k *1 *2 $3 3-1 *4 $1 g $1 c $1 h $1 4
             XADD k 3-* f v => $3 3-2"
        }
        _ => unreachable!("{value} has no contents"),
    }
}

#[test]
fn payloads_of_redis_and_valkey_are_restored_and_so_are_their_dumps() {
    for (value, server, payload) in samples().filter(|sample| sample.0 != "expiring-hash") {
        let mut store = TestStore::new();
        assert_eq!(restore(&mut store, &payload), "+OK", "{value} of {server}");
        let ours = dump_of(&mut store);
        store.check(contents_of(value));

        assert_eq!(restore(&mut store, &ours), "+OK", "{value} of {server}");
        store.check(contents_of(value));
    }
}

/// No sample has these, since only versions before Redis 4.0 write them.
#[test]
fn scores_as_text_and_a_list_of_one_ziplist_are_restored() {
    let mut store = TestStore::new();
    assert_eq!(restore(&mut store, &sealed(b"\x03\x03\x01a\x031.5\x01b\xff\xc0\x07\x013")), "+OK");
    store.check(contents_of("zset"));

    let (.., quicklist) = samples().find(|it| (it.0, it.1) == ("list", "6.2")).unwrap();
    assert_eq!(restore(&mut store, &sealed(&[&[10], &unsealed(&quicklist)[2..]].concat())), "+OK");
    store.check(contents_of("list"));
}

#[test]
fn dumps_have_the_layout_that_redis_reads() {
    let mut store = TestStore::new();
    store.check("ZADD k 2 a");
    assert_eq!(dump_of(&mut store), sealed(b"\x05\x01\x01a\0\0\0\0\0\0\0\x40"));

    // Apart from its deleted entry and its packed integer, Redis's own dump has the same bytes.
    let (.., theirs) = samples().find(|it| (it.0, it.1) == ("stream", "7.2")).unwrap();
    restore(&mut store, &theirs);
    let node = b"\x34\x34\0\0\0\x13\0\x02\x01\0\x01\x01\x01\x81f\x02\0\x01\x02\x01\0\x01\0\x01\
        \x81a\x02\x04\x01\0\x01\x02\x01\xdf\xfc\x02\x02\x01\x81g\x02\x81c\x02\x81h\x02\x814\x02\x08\x01\xff";
    let expected = [&theirs[..19], node, &theirs[19 + 0x40..theirs.len() - 8]].concat();
    assert_eq!(dump_of(&mut store).split_last_chunk::<8>().unwrap().0, expected);
}

#[test]
fn large_collections_are_restored_with_the_given_expiry() {
    for add in ["RPUSH k #", "SADD k #", "HSET k # v", "ZADD k 1 #", "XADD k * # v"] {
        let mut store = TestStore::new();
        for number in 0..250 {
            let len = if number % 50 == 0 { 17_000 } else { number };
            store.send(&add.replace('#', &format!("{number:x>len$}")));
        }
        let payload = dump_of(&mut store);
        let restore = |store: &mut TestStore, options: &[&str]| {
            let head = [b"RESTORE".as_slice(), b"k", b"9000", &payload];
            store.call(head.into_iter().chain(options.iter().map(|option| option.as_bytes())))
        };

        store.check("CONFIG SET notify-keyspace-events Kg");
        assert!(restore(&mut store, &[]).starts_with("-BUSYKEY"), "{add}");
        assert_eq!(restore(&mut store, &["REPLACE"]), "+OK", "{add}");
        assert!(dump_of(&mut store) == payload, "{add}");
        store.check("TTL k => :9\n 10000; EXISTS k => :0");

        restore(&mut store, &[]);
        assert_eq!(restore(&mut store, &["REPLACE", "ABSTTL"]), "+OK", "{add}");
        store.check("EXISTS k => :0");
        let events = ["restore", "restore", "del"].map(|event| format!("__keyspace@0__:k {event}"));
        assert_eq!(store.messages(), events, "{add}");
    }
}

#[test]
fn a_value_that_redis_could_not_hold_is_refused_and_replaces_nothing() {
    let values: [&[u8]; 9] = [
        b"",
        // An empty list, and one that claims to have 2^64 - 1 elements.
        b"\x01\x00",
        b"\x01\x81\xff\xff\xff\xff\xff\xff\xff\xff\x01a",
        // The same member or field twice.
        b"\x02\x02\x01a\x01a",
        b"\x03\x02\x01a\x011\x01a\x012",
        b"\x04\x02\x01a\x011\x01a\x012",
        // A score that is NaN.
        b"\x03\x01\x01a\xfd",
        // Two compressed bytes that claim to expand to 4 GiB.
        b"\x00\xc3\x02\x80\xff\xff\xff\xff\x00a",
        // A byte after the value.
        b"\x02\x01\x01ab",
    ];
    let mut store = TestStore::new();
    store.check("SET k v");
    for value in values {
        assert_eq!(restore(&mut store, &sealed(value)), BAD_FORMAT, "{}", value.escape_ascii());
    }

    assert!(restore(&mut store, &sealed(b"\x1c")).contains("the RDB type 28 is not supported"));
    store.check("GET k => $1 v");
}

#[test]
fn a_hash_dumped_by_valkey_keeps_its_field_expiry_times() {
    let mut store = TestStore::new();
    let (.., expiring) = samples().find(|sample| sample.0 == "expiring-hash").unwrap();
    assert_eq!(restore(&mut store, &expiring), "+OK");
    store.check("OBJECT ENCODING k => $10 listpackex");
}

/// A list of `count` elements, each of which is `repeats` times 264 compressed bytes.
fn compressed_list(count: u8, repeats: u32) -> Vec<u8> {
    let [compressed_len, len] = [2 + 3 * repeats, 1 + 264 * repeats].map(u32::to_be_bytes);
    let matches = b"\xe0\xff\0".repeat(repeats as usize);
    let element = [b"\xc3\x80", &compressed_len[..], b"\x80", &len, b"\0a", &matches].concat();
    sealed(&[vec![1, count], element.repeat(count.into())].concat())
}

#[test]
fn the_value_size_limit_applies_to_decompressed_elements() {
    let mut store = TestStore::new();
    assert_eq!(restore(&mut store, &compressed_list(2, 10)), "+OK");
    for repeats in [16_000, 1_000_000] {
        assert!(restore(&mut store, &compressed_list(1, repeats)).contains("maximum allowed size"));
    }
}

#[test]
fn a_damaged_payload_is_refused_or_gives_a_value_that_can_be_dumped_again() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut store = TestStore::new();
    for (name, server, payload) in samples() {
        for round in 0..10 * payload.len() {
            let mut value = unsealed(&payload);
            for _ in 0..random.usize(1..=2) {
                let at = random.usize(..value.len());
                match random.u8(..8) {
                    0 => value.truncate(at + 1),
                    1 => value.insert(at, random.u8(..)),
                    2 => drop(value.splice(at..=at, [0x81].into_iter().chain([0xff; 8]))),
                    3 | 4 => value[at] = random.choice([0, 1, 2, 0x7f, 0x80, 0xfe, 0xff]).unwrap(),
                    _ => value[at] ^= 1 << random.u8(..8),
                }
            }

            let reply = restore(&mut store, &sealed(&value));
            if reply == "+OK" {
                store.send("XINFO STREAM k FULL");
                let again = dump_of(&mut store);
                assert_eq!(restore(&mut store, &again), "+OK", "{name} of {server}, round {round}");
            } else {
                assert!(
                    reply.starts_with(BAD_FORMAT),
                    "{name} of {server}, round {round}: {reply}"
                );
            }
        }
    }
    store.check_chunks();
}

#[test]
fn level_one_restores_only_strings_and_ignores_the_compressed_length() {
    let wrong_compressed_len = sealed(b"\x00\xc3\x09\x01\x00a");
    let length_of_64_bits = sealed(b"\x00\x81\0\0\0\0\0\0\0\x01a");

    let mut store = TestStore::new();
    assert_eq!(restore(&mut store, &wrong_compressed_len), BAD_FORMAT);
    assert_eq!(restore(&mut store, &length_of_64_bits), "+OK");

    store.keyspace = Keyspace::default();
    assert_eq!(restore(&mut store, &wrong_compressed_len), "+OK");
    assert_eq!(restore(&mut store, &length_of_64_bits), BAD_FORMAT);
    assert!(
        restore(&mut store, &sealed(b"\x01\x01\x01a")).ends_with("only strings can be restored")
    );
}

/// A list of a string whose item has 16,383 bytes, and of `A`.
fn list_with_back_length(back_length: &[u8]) -> Vec<u8> {
    let items = [
        &[0xf0][..],
        &16_378_u32.to_le_bytes(),
        &vec![b'x'; 16_378],
        back_length,
        b"\x81A\x02\xff",
    ]
    .concat();
    let len = items.len() as u32 + 6;
    sealed(
        &[&[18, 1, 2, 0x80][..], &len.to_be_bytes(), &len.to_le_bytes(), &[2, 0], &items].concat(),
    )
}

#[test]
fn both_listpack_back_length_forms_are_restored_and_level_2_still_misreads_one() {
    for (level, back_length, last) in [
        (Level::HIGHEST, &b"\x00\xff\xff"[..], "$1 A"),
        (Level::HIGHEST, b"\x7f\xff", "$1 A"),
        (Level::TWO, b"\x00\xff\xff", "$1 A"),
        (Level::TWO, b"\x7f\xff", "$2 65"),
    ] {
        let mut store = TestStore::at(level);
        assert_eq!(restore(&mut store, &list_with_back_length(back_length)), "+OK");
        store.check(&format!("LINDEX k 1 => {last}"));
    }
}

#[test]
fn a_copied_payload_of_an_unknown_type_is_reported_and_the_next_key_is_read() {
    let mut writer = RdbWriter::begin(Vec::new(), false).unwrap();
    for payload in [sealed(b"\x63anything"), sealed(b"\x00\x01v")] {
        writer.copy_payload((0, b"k"), None, &payload[..], payload.len() as u64).unwrap();
    }

    let mut reader = RdbReader::open(Cursor::new(writer.finish().unwrap())).unwrap();
    let mut obstacles = Vec::new();
    while let Some(Record::Key(record)) = reader.next_record().unwrap() {
        obstacles.push(reader.obstacle(&record).unwrap());
    }
    assert_eq!(obstacles, [Some(Obstacle::UnknownType(99)), None]);
}

/// An auxiliary field with a short name and a short value.
fn field(name: &str, value: &str) -> Vec<u8> {
    let string = |text: &str| [&[u8::try_from(text.len()).unwrap()], text.as_bytes()].concat();
    [vec![0xfa], string(name), string(value)].concat()
}

fn reader_of(records: &[Vec<u8>]) -> RdbReader<Cursor<Vec<u8>>> {
    let file = [b"REDIS0009".to_vec(), records.concat(), vec![0xff], vec![0; 8]].concat();
    RdbReader::open(Cursor::new(file)).unwrap()
}

#[test]
fn keydb_member_expiries_are_applied_to_a_hash_and_are_an_obstacle_for_a_set() {
    let expiry =
        [field("keydb-subexpire-key", "a"), field("keydb-subexpire-when", "7000")].concat();
    let mut reader = reader_of(&[
        b"\x04\x01h\x02\x01a\x011\x01b\x012".to_vec(),
        expiry.clone(),
        field("mvcc-tstamp", "1"),
        b"\x02\x01s\x01\x01a".to_vec(),
        expiry,
        b"\x00\x01k\x01v".to_vec(),
    ]);

    let mut keys = Vec::new();
    while let Some(Record::Key(record)) = reader.next_record().unwrap() {
        let mut expiring = Vec::new();
        let visited = reader.visit(&record, |part| {
            if let Part::ExpiringField(name, _, millis) = part {
                expiring.push((name.to_vec(), millis));
            }
            Ok::<_, FileError>(())
        });
        assert_eq!(visited.unwrap(), reader.obstacle(&record).unwrap());
        keys.push((record.fits_restore(), reader.obstacle(&record).unwrap(), expiring));
    }
    let expected = [
        (false, None, vec![(b"a".to_vec(), 7000)]),
        (false, Some(Obstacle::ExpiringMembers), vec![]),
        (true, None, vec![]),
    ];
    assert_eq!(keys, expected);
    reader.verify_checksum().unwrap();
}

#[test]
fn every_record_that_may_hold_data_is_returned_and_metadata_is_not() {
    // A module with the ID 0. It has saved one unsigned number after the server's own item.
    let module = |number: u8| vec![0xf7, 0, 2, 1, 2, number, 0];
    let mut reader = reader_of(&[
        field("redis-ver", "6.3.4"),
        field("search-index", "idx"),
        field("keydb-subexpire-key", "follows no key"),
        field("lua", "return 1"),
        module(0),
        module(3),
    ]);

    let records = std::iter::from_fn(|| reader.next_record().unwrap());
    let records: Vec<_> = records.map(|record| format!("{record:?}")).collect();
    let expected = [
        r#"UnknownField("search-index")"#,
        r#"UnknownField("keydb-subexpire-key")"#,
        "CachedScript",
        r#"EmptyModuleData("AAAAAAAAA")"#,
        r#"ModuleData("AAAAAAAAA")"#,
    ];
    assert_eq!(records, expected);
}

#[test]
fn a_key_keeps_its_expiry_time_when_an_unknown_field_comes_between_them() {
    let mut reader = reader_of(&[
        [&[0xfc][..], &7000_u64.to_le_bytes()[..]].concat(),
        field("key-version", "1"),
        b"\x00\x01a\x01v".to_vec(),
        b"\x00\x01b\x01v".to_vec(),
    ]);

    let mut expiries = Vec::new();
    while let Some(record) = reader.next_record().unwrap() {
        if let Record::Key(key) = record {
            expiries.push(key.expiry_millis);
        }
    }
    assert_eq!(expiries, [Some(7000), None]);
}
