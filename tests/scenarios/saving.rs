//! `SAVE`, and the RDB file of `redis-cli --rdb`.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use crate::groups::{check_keys, filled_cluster};
use crate::support::commands::{execute, query, run_at};
use crate::support::processes::PATIENCE;

#[virtual_time::test]
fn sync_sends_the_keys_of_all_groups_and_save_writes_their_snapshots() {
    let nodes = filled_cluster();
    run_at(&nodes, 1, "group add");
    let mut redis = nodes.redis(2);
    execute(&mut redis, "SETRANGE long 900000 x");

    execute(&mut redis, "SAVE");
    for dir in [nodes.dir_of(2), nodes.dir_of(2).join("group-2")] {
        let mut files = fs::read_dir(dir).unwrap().map(|file| file.unwrap().path());
        assert!(files.any(|path| path.extension().is_some_and(|it| it == "snap")));
    }

    let mut stream = TcpStream::connect(nodes.client_addr(2)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(b"REPLCONF rdb-only 1\r\nSYNC\r\n").unwrap();
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).unwrap();
    let reply = bytes.strip_prefix(b"+OK").unwrap().trim_ascii_start();
    let (header, content) = reply.split_at(reply.iter().position(|it| *it == b'\n').unwrap() + 1);
    assert_eq!(String::from_utf8_lossy(header), format!("${}\r\n", content.len()));
    assert!(!nodes.dir_of(2).join("export.incomplete").exists());

    let file = nodes.path().join("dump.rdb");
    fs::write(&file, content).unwrap();
    execute(&mut redis, "FLUSHALL");
    run_at(&nodes, 1, &format!("import {}", file.display()));
    check_keys(&mut redis);
    assert_eq!(query(&mut redis, "STRLEN long"), Ok(900_001));
}
