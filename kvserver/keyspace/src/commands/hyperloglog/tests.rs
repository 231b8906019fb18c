//! The commands on a HyperLogLog. The expected bytes and counts are those of Redis 7.2.

use std::ops::Range;

use crate::collection::tests::TestStore;

const HEADER: &[u8] = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80";

fn add(store: &mut TestStore, key: &str, numbers: Range<u32>) {
    let elements = numbers.map(|number| number.to_string());
    store.call(["PFADD".to_owned(), key.to_owned()].into_iter().chain(elements));
}

fn value(store: &mut TestStore, key: &str) -> Vec<u8> {
    store.data().get_or_empty(key.as_bytes()).unwrap().to_vec()
}

#[test]
fn values_and_counts_are_those_of_redis() {
    let mut store = TestStore::new();
    store.check("PFADD k; PFADD k; PFCOUNT k; PFADD k a b c; PFADD k b => :1 :0 :0 :1 :0");
    assert_eq!(
        value(&mut store, "k"),
        [HEADER, b"\x60\xf3\x80\x50\xb1\x84\x4b\xfb\x80\x42\x5a"].concat()
    );

    add(&mut store, "h", 0..1000);
    store.check("STRLEN h; PFCOUNT h; EXPIRE h 9 => :1923 :1001 :1");
    add(&mut store, "h", 1000..2000);
    store.check("STRLEN h; PFCOUNT h => :12304 :2007");
    add(&mut store, "h", 2000..30_000);
    store.check("PFCOUNT h; PFADD h 7; TTL h => :29850 :0 :9");

    let checksum = crc::Crc::<u32>::new(&crc::CRC_32_ISO_HDLC).checksum(&value(&mut store, "h"));
    assert_eq!(checksum, 0xc86c_428e);
}

#[test]
fn a_merge_equals_adding_all_elements_to_one_key() {
    let mut store = TestStore::new();
    for (key, numbers) in [("a", 0..600), ("b", 400..1000), ("c", 0..1000), ("d", 0..3000)] {
        add(&mut store, key, numbers);
    }
    store.check("PFCOUNT a b none; PFMERGE a b none; PFMERGE b d => :1001 +OK +OK");
    assert_eq!(value(&mut store, "a"), value(&mut store, "c"));
    assert_eq!(value(&mut store, "b"), value(&mut store, "d"));
}

#[test]
fn a_count_cached_by_redis_is_used_until_a_register_changes() {
    let mut store = TestStore::new();
    add(&mut store, "dense", 0..2000);
    store.check("PFADD sparse a");
    for (key, count) in [("dense", 2008), ("sparse", 2)] {
        store.call([b"SETRANGE", key.as_bytes(), b"8", &7_i64.to_le_bytes()]);
        store.check(&format!("PFCOUNT {key}; PFADD {key} b; PFCOUNT {key} => :7 :1 :{count}"));
    }
}

#[test]
fn corrupt_values_are_refused_and_left_as_they_are() {
    let sparse = |runs: &[u8]| ([HEADER, runs].concat(), "-INVALIDOBJ");
    let cases = [
        (b"HYLL".to_vec(), "-WRONGTYPE"),
        (b"HYLL\x02\0\0\0\0\0\0\0\0\0\0\x80\x7f\xff".to_vec(), "-WRONGTYPE"),
        (b"HYLL\x00\0\0\0\0\0\0\0\0\0\0\x80\x7f\xff".to_vec(), "-WRONGTYPE"),
        sparse(b""),
        sparse(b"\x7f"),
        sparse(b"\x7f\xfe"),
        sparse(b"\x7f\xfe\x81"),
        sparse(b"\x7f\xff\x00"),
    ];

    let mut store = TestStore::new();
    for (bytes, code) in cases {
        store.call([b"SET".as_slice(), b"k", &bytes]);
        for command in ["PFADD k a", "PFCOUNT k", "PFCOUNT j k", "PFMERGE j k", "PFMERGE k"] {
            assert!(store.send(command).starts_with(code), "{command} on {}", bytes.escape_ascii());
        }
        assert_eq!(value(&mut store, "k"), bytes);
    }
    store.check("EXISTS j => :0");
}

#[test]
fn impossible_register_values_do_not_make_a_command_hang() {
    let mut store = TestStore::new();
    add(&mut store, "k", 0..2000);
    for group in [[0xff; 3], [0xf3, 0x3c, 0xcf], [0xf3, 0, 0]] {
        store.call([b"SETRANGE".as_slice(), b"k", b"16", &group.repeat(4096)]);
        assert!(store.send("PFCOUNT k").starts_with(':'));
        store.check("PFMERGE j k => +OK");
    }
}
