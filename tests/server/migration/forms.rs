//! Files in the forms that other servers and their tools write and read.

use std::fs;

use redis::Commands as _;

use super::{import_at, outcome, query};
use crate::support::processes::{Nodes, oarlock};

/// A file with these records, and no checksum.
fn file_with(records: &[u8]) -> Vec<u8> {
    [b"REDIS0009", records, &[0xff], &[0; 8]].concat()
}

#[test]
fn a_piped_dump_a_zipmap_and_a_miscounted_old_stream_are_imported() {
    let nodes = Nodes::start();
    let mut redis = nodes.redis(nodes.leader());
    let zipmap = b"\x09\x01h\x0e\x02\x01a\x01\x021--\x01b\x01\x002\xff";
    let empty_stream_of_length_3 = b"\x0f\x01s\x00\x03\x07\x01\x00";
    let file = file_with(&[&zipmap[..], empty_stream_of_length_3].concat());

    for (tail, expected) in [("*2\r\n".repeat(10), 1), ("0a".repeat(20), 0)] {
        fs::write(nodes.path().join("piped.rdb"), [&file, tail.as_bytes()].concat()).unwrap();
        let (code, said) = outcome(&mut import_at(&nodes, 1, "piped.rdb"));
        assert_eq!(code, expected, "{said}");
    }
    assert_eq!(query::<Vec<String>>(&mut redis, "HMGET h a b"), ["1", "2"]);
    assert_eq!(query::<String>(&mut redis, "XADD s 7-* f v"), "7-2");
}

#[test]
fn the_base_file_of_an_append_only_directory_is_not_mistaken_for_the_whole_data_set() {
    let nodes = Nodes::start();
    let dir = nodes.path().join("data");
    let base = dir.join("redis.aof.2.base.rdb");
    let increment = dir.join("redis.aof.2.incr.aof");
    fs::create_dir(&dir).unwrap();
    fs::write(&base, file_with(b"\xfa\x08aof-base\xc0\x01\x00\x01k\x01v")).unwrap();
    let import = |source| {
        let (code, said) = outcome(import_at(&nodes, 1, source).arg("--replace"));
        (code, said.contains("--appendonly yes"))
    };

    assert_eq!(import(&base), (0, true));
    fs::write(&increment, "").unwrap();
    assert_eq!(import(&base), (0, false));
    fs::write(&increment, "*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n").unwrap();
    assert_eq!([&base, &dir, &increment].map(import), [(1, true); 3]);
}

#[test]
fn an_export_has_the_back_lengths_of_the_named_server_and_warns_if_none_is_named() {
    let nodes = Nodes::start();
    let mut redis = nodes.redis(nodes.leader());
    let long = "x".repeat(16_378);
    query::<()>(&mut redis, &format!("XADD s 1-1 body {long} grade A"));

    let [padded, shortest] = [b"x\x00\xff\xff", b"x\x7f\xff\x81"];
    for (server, form) in [("", padded), ("valkey-9.0", padded), ("Redis-8.10.1", shortest)] {
        let path = nodes.path().join(format!("for-{server}.rdb"));
        let mut export = oarlock(["export", "--addr", &nodes.client_addr(1)]);
        export.arg(&path).args((!server.is_empty()).then(|| format!("--for={server}")));
        let (code, said) = outcome(&mut export);
        assert_eq!((code, said.contains("--for redis-8.8")), (0, server.is_empty()), "{said}");
        assert!(fs::read(&path).unwrap().windows(4).any(|bytes| bytes == form), "{server}");

        redis.del::<_, ()>("s").unwrap();
        assert_eq!(outcome(&mut import_at(&nodes, 1, &path)).0, 0);
        let entries: Vec<(String, Vec<String>)> = query(&mut redis, "XRANGE s - +");
        assert_eq!(entries[0].1[2..], ["grade", "A"]);
    }
}
