//! From and to a running Redis of version 7.0 or later.

use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use oarlock_processes::Process;

use super::{check_common_keys, file_of, import_at, outcome, query};
use crate::support::processes::{Nodes, free_ports, oarlock, wait_for};

/// A Redis that has loaded a file. Dropping this value kills it.
pub(super) struct Redis {
    pub(super) process: Process,
    pub(super) port: u16,
}

impl Redis {
    pub(super) fn load(dir: &Path, file: &str) -> (Self, redis::Connection) {
        Self::load_at(free_ports(1)[0], dir, file)
    }

    pub(super) fn load_at(port: u16, dir: &Path, file: &str) -> (Self, redis::Connection) {
        Self::start("redis-server", port, dir, file)
    }

    /// Like `load`, with the program that the variable `REDIS_8` names, if it is set.
    pub(super) fn load_version_8(dir: &Path, file: &str) -> (Self, redis::Connection) {
        let program = std::env::var("REDIS_8").unwrap_or_else(|_| "redis-server".to_owned());
        Self::start(&program, free_ports(1)[0], dir, file)
    }

    fn start(program: &str, port: u16, dir: &Path, file: &str) -> (Self, redis::Connection) {
        let mut command = Command::new(program);
        command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--dbfilename", file]);
        command.args(["--save", "", "--repl-diskless-sync-delay", "0"]).current_dir(dir);
        let process = Process::start(&mut command, dir.join("redis.log")).unwrap();
        let server = Self { process, port };

        let client = redis::Client::open(format!("redis://127.0.0.1:{port}")).unwrap();
        let connection = wait_for("Redis", || {
            let mut connection = client.get_connection().ok()?;
            redis::cmd("DBSIZE").exec(&mut connection).ok().map(|()| connection)
        });
        (server, connection)
    }
}

#[test]
#[ignore = "needs redis-server"]
fn a_running_redis_is_imported_with_or_without_sync() {
    let nodes = Nodes::start();
    let mut ours = nodes.redis(nodes.leader());
    std::fs::copy(file_of("redis-6.2"), nodes.path().join("source.rdb")).unwrap();
    let (source, mut theirs) = Redis::load(nodes.path(), "source.rdb");
    let library = "#!lua name=library\nredis.register_function('one', function() return 1 end)";
    redis::cmd("FUNCTION").arg("LOAD").arg(library).exec(&mut theirs).unwrap();
    query::<()>(&mut theirs, "ACL SETUSER reader on >p@ss ~* +@all -sync -psync");

    for (credentials, is_scanned) in [("", false), ("reader:p%40ss@", true)] {
        query::<()>(&mut ours, "FLUSHALL");
        let url = format!("redis://{credentials}127.0.0.1:{}", source.port);
        let (code, said) = outcome(&mut import_at(&nodes, 1, url));
        assert_eq!(code, 0, "{said}");
        assert_eq!(query::<u64>(&mut ours, "FCALL one 0"), 1);
        query::<()>(&mut ours, "FUNCTION FLUSH");
        assert_eq!(said.contains("key by key"), is_scanned, "{said}");
        assert!(!said.contains("compared only"), "{said}");
        assert_eq!(said.contains("now appears as a single server"), !is_scanned, "{said}");
        assert!(redis::cmd("CLUSTER").arg("INFO").exec(&mut ours).is_err());
        check_common_keys(&mut ours);
    }

    let (code, said) =
        outcome(&mut import_at(&nodes, 1, format!("redis://127.0.0.1:{}/99", source.port)));
    assert!(code == 1 && said.contains("database 99 of the source has no keys"), "{said}");
}

#[test]
#[ignore = "needs redis-server"]
fn redis_loads_an_export_and_is_refused_as_a_replica_without_its_master() {
    let nodes = Nodes::start();
    assert_eq!(outcome(&mut import_at(&nodes, 1, file_of("redis-6.2"))).0, 0);
    query::<()>(&mut nodes.redis(1), "XGROUP CREATECONSUMER stream workers idle");
    let export = |args: &[&str]| {
        outcome(
            oarlock(["export", "--addr", &nodes.client_addr(1)])
                .args(args)
                .current_dir(nodes.path()),
        )
    };
    assert!(export(&["any.rdb"]).1.contains("--for redis-7.0"));
    assert_eq!(export(&["old.rdb", "--for", "redis-7.0"]).0, 0);
    let (source, mut theirs) = Redis::load(nodes.path(), "old.rdb");
    check_common_keys(&mut theirs);

    let silent_master = TcpListener::bind("127.0.0.1:0").unwrap();
    query::<()>(
        &mut theirs,
        &format!("REPLICAOF 127.0.0.1 {}", silent_master.local_addr().unwrap().port()),
    );
    for flags in [&["--replace"][..], &["--replace", "--scan"]] {
        let (code, said) =
            outcome(import_at(&nodes, 1, format!("redis://127.0.0.1:{}", source.port)).args(flags));
        assert!(code == 1 && said.contains("REPLICAOF NO ONE"), "{said}");
    }
}
