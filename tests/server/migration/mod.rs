//! `oarlock import` and `oarlock export`, as `docs/use/migrating.md` describes them.
//!
//! Each RDB file in `files` was written by the server that it is named after. `files/make`
//! generates them.

mod following;
mod forms;
mod harmless;
mod interruptions;
mod obstacles;
mod running;
mod skipped;

use std::assert_matches;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use redis::Commands as _;

use crate::support::clocks::clock_ahead_by;
use crate::support::processes::{Nodes, oarlock, program, run_ok};

const LEFT_OUT: i32 = 10;

fn file_of(server: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/server/migration/files/{server}.rdb"))
}

/// The command that imports `source` through node `id`.
fn import_at(nodes: &Nodes, id: usize, source: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = oarlock(["import", "--addr", &nodes.client_addr(id)]);
    command.arg(source).current_dir(nodes.path());
    command
}

/// The exit code, and all that the program has printed.
fn outcome(command: &mut Command) -> (i32, String) {
    let Output { status, stdout, stderr } = command.output().expect("the program starts");
    (status.code().expect("no signal"), String::from_utf8([stdout, stderr].concat()).expect("text"))
}

fn query<T: redis::FromRedisValue>(redis: &mut redis::Connection, words: &str) -> T {
    let words: Vec<_> = words.split(' ').collect();
    redis::cmd(words[0]).arg(&words[1..]).query(redis).expect(words[0])
}

/// Checks the keys that `files/make` writes to database 0 of every server.
fn check_common_keys(redis: &mut redis::Connection) {
    let long = "oar".repeat(40);
    assert_eq!(query::<i64>(redis, "GET number"), 12345);
    assert_eq!(query::<String>(redis, "GET compressed"), long);
    assert_eq!(redis.get::<_, String>(b"binary\0\xff").unwrap(), "\r\n");
    assert!(query::<i64>(redis, "PEXPIRETIME expiring").abs_diff(4_102_444_800_000) < 2000);
    assert_eq!(query::<Vec<String>>(redis, "LRANGE list 0 -1"), ["a", "7", &long, "-70000"]);
    assert_eq!(query::<Vec<bool>>(redis, "SMISMEMBER integers -2 300000 2"), [true, true, false]);
    assert_eq!(query::<Vec<String>>(redis, "HMGET hash a b"), ["1", "two"]);
    assert_eq!(query::<String>(redis, "HGET persisted a"), "1");
    assert_eq!(query::<Vec<String>>(redis, "ZRANGE scores 0 -1"), ["b", "a", "c"]);
    assert_eq!(query::<u64>(redis, "PFCOUNT visitors"), 3);
    assert_eq!(query::<u64>(redis, "XLEN stream"), 3);

    let pending: Vec<(String, String, u64, u64)> = query(redis, "XPENDING stream workers - + 9");
    let pending: Vec<_> = pending.iter().map(|(id, owner, ..)| format!("{id} {owner}")).collect();
    assert_eq!(pending, ["1-1 ann", "2-1 ann", "3-1 bob"]);
}

#[test]
fn files_of_all_servers_are_imported_and_unsupported_data_is_reported() {
    let nodes = Nodes::start();
    let mut redis = nodes.redis(nodes.leader());
    let of_redis_8 = ["\"vectors\" of database 0: it has the type vectorset", "\"array\"", "XNACK"];
    for (server, left_out) in [
        ("redis-6.2", vec![]),
        ("redis-7.2", vec![]),
        ("redis-8.8", of_redis_8.to_vec()),
        ("valkey-9.1", vec![]),
    ] {
        query::<()>(&mut redis, "FLUSHALL");
        let (code, said) = outcome(&mut import_at(&nodes, 1, file_of(server)));
        assert_eq!(code, if left_out.is_empty() { 0 } else { LEFT_OUT }, "{server}: {said}");
        assert_eq!(said.matches("left out: ").count(), left_out.len(), "{server}: {said}");
        assert!(left_out.iter().all(|words| said.contains(words)), "{server}: {said}");
        assert!(!said.contains("warning"), "{server}: {said}");
        check_common_keys(&mut redis);
        assert!(!nodes.path().join("oarlock-import").exists());
    }

    let export = nodes.path().join("export.rdb").display().to_string();
    run_ok(&["export", &export, "--addr", &nodes.client_addr(1)]);
    query::<()>(&mut redis, "FLUSHALL");
    query::<()>(&mut redis, "FUNCTION FLUSH");
    assert_eq!(outcome(&mut import_at(&nodes, 1, &export)).0, 0);
    assert_eq!(query::<u64>(&mut redis, "FCALL one 0"), 1);
    let times: [i64; 2] = query(&mut redis, "HEXPIRETIME fields-expire FIELDS 2 a b");
    assert!(times[0].abs_diff(4_102_444_800) <= 2 && times[1] == -1, "{times:?}");
    query::<()>(&mut redis, "SELECT 3");
    assert_eq!(query::<String>(&mut redis, "GET other"), "database");

    query::<()>(&mut redis, "MSET other changed own 1");
    let (code, said) = outcome(&mut import_at(&nodes, 1, file_of("redis-6.2")));
    assert!(code == 1 && said.contains("With --replace"), "{said}");
    assert_eq!(query::<String>(&mut redis, "GET other"), "changed");
    assert_eq!(outcome(import_at(&nodes, 1, file_of("redis-6.2")).arg("--replace")).0, 0);
    assert_eq!(query::<Vec<String>>(&mut redis, "MGET other own"), ["database", "1"]);
}

#[test]
fn a_damaged_file_changes_nothing_and_several_groups_are_imported_into_and_exported() {
    let nodes = Nodes::start();
    let mut redis = nodes.redis(nodes.leader());
    let whole = fs::read(file_of("redis-6.2")).unwrap();
    let mut flipped = whole.clone();
    flipped[whole.array_windows().position(|bytes| bytes == b"database").unwrap()] ^= 1;
    for (bytes, expected) in [
        (&whole[..whole.len() - 12], format!("it ends at offset {}", whole.len() - 12)),
        (&flipped, format!("the checksum at offset {}", whole.len() - 8)),
        (b"*1\r\n$4\r\nPING\r\n", "it is no RDB file".to_owned()),
    ] {
        fs::write(nodes.path().join("damaged.rdb"), bytes).unwrap();
        let (code, said) = outcome(&mut import_at(&nodes, 1, "damaged.rdb"));
        assert!(code == 1 && said.contains(&expected) && said.contains("damaged.rdb"), "{said}");
        assert_eq!(query::<u64>(&mut redis, "DBSIZE"), 0);
    }

    for (rules, lacking) in [("~* +@all -@dangerous", "'restore' command"), ("~s* +@all", "a key")]
    {
        query::<()>(&mut redis, &format!("ACL SETUSER shop reset on >a {rules}"));
        let mut check = import_at(&nodes, 1, file_of("redis-6.2"));
        let (code, said) =
            outcome(check.args(["--check", "--user", "shop"]).env("OARLOCK_PASSWORD", "a"));
        assert!(code == 1 && said.contains(lacking) && said.contains("+select"), "{said}");
    }

    run_ok(&["group", "add", "--addr", &nodes.client_addr(1)]);
    let (code, said) = outcome(&mut import_at(&nodes, 1, file_of("redis-6.2")));
    assert!(code == LEFT_OUT && said.contains("\"other\" of database 3: a cluster of"), "{said}");
    let key_count: u64 = query(&mut redis, "DBSIZE");

    let export = nodes.path().join("export.rdb").display().to_string();
    let said = run_ok(&["export", &export, "--addr", &nodes.client_addr(2)]);
    assert!(said.contains(&format!("{key_count} keys, of one moment for each group")), "{said}");
    query::<()>(&mut redis, "FLUSHALL");
    assert_eq!(outcome(&mut import_at(&nodes, 3, &export)).0, 0);
    check_common_keys(&mut redis);
}

#[test]
#[ignore = "needs faketime"]
fn an_import_on_a_machine_whose_clock_is_ahead_leaves_out_no_living_key() {
    let nodes = Nodes::start();
    let mut redis = nodes.redis(nodes.leader());
    query::<()>(&mut redis, "SET session v EX 3600");
    let export = nodes.path().join("export.rdb").display().to_string();
    run_ok(&["export", &export, "--addr", &nodes.client_addr(1)]);
    query::<()>(&mut redis, "FLUSHALL");

    let mut import = program().through(clock_ahead_by(2 * 3600)).command();
    import.args(["import", &export, "--addr", &nodes.client_addr(1)]).current_dir(nodes.path());
    let (code, said) = outcome(&mut import);
    assert_eq!(code, 0, "{said}");
    assert!(query::<i64>(&mut redis, "TTL session") > 3000, "{said}");
}

#[test]
fn a_file_import_is_checked_against_the_files_key_count_and_claims_no_comparison_with_the_source() {
    let nodes = Nodes::start();
    for server in ["redis-6.2", "redis-8.8", "valkey-9.1"] {
        let mut bytes = fs::read(file_of(server)).unwrap();
        let head = b"\xfe\x00\xfb";
        let count_at = bytes.windows(head.len()).position(|it| it == head).unwrap() + head.len();
        bytes[count_at] = 63;
        // A checksum of zero is not checked.
        bytes.last_chunk_mut::<8>().unwrap().fill(0);
        fs::write(nodes.path().join("short.rdb"), bytes).unwrap();

        let (_, said) = outcome(import_at(&nodes, 1, "short.rdb").arg("--replace"));
        assert!(said.contains("says that database 0 has 63 keys"), "{server}: {said}");
        assert!(said.contains("read back") && !said.contains("the same as"), "{server}: {said}");
    }
}

#[test]
fn a_large_hash_keeps_the_times_of_its_fields_through_export_and_import() {
    let nodes = Nodes::start();
    let mut redis = nodes.redis(nodes.leader());
    let value = "x".repeat(400_000);
    query::<()>(&mut redis, &format!("HSET large a {value} b {value} c {value}"));
    query::<()>(&mut redis, "HEXPIRE large 9000 FIELDS 2 a c");

    for server in ["redis-7.4", "valkey-9.0"] {
        let export = nodes.path().join(server).display().to_string();
        run_ok(&["export", &export, "--for", server, "--addr", &nodes.client_addr(1)]);
        query::<()>(&mut redis, "FLUSHALL");
        let (code, said) = outcome(&mut import_at(&nodes, 1, &export));
        assert_eq!(code, 0, "{server}: {said}");
        let times: [i64; 3] = query(&mut redis, "HTTL large FIELDS 3 a b c");
        assert_matches!(times, [8000..=9002, -1, 8000..=9002], "{server}: {times:?}");
    }
}
