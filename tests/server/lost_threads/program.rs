//! Injects a panic into each thread that `oarlock serve` needs, one thread at a time, while the
//! node is serving.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use oarlock_kvserver::Clerk;
use oarlock_processes::{Addrs, PATIENCE, Process, Serve, free_addr, wait_for};
use oarlock_rpc::tcp::{EndOptions, TcpEnd};

use crate::support::certificates::Authority;
use crate::support::processes::oarlock;

/// How a test brings a thread to its checkpoint.
#[derive(Clone, Copy, PartialEq)]
enum Cue {
    /// No action is needed, because the thread reaches its checkpoint when it starts. The
    /// checkpoint is where the test holds the thread before making it panic. The node still serves
    /// meanwhile, though perhaps only `PING`.
    Start,
    /// Like `Start`, but a new node needs the thread before it can serve its first command.
    StartBeforeServing,
    /// Like `Start`, at a node that is connecting to a peer which is down.
    StartWithPeer,
    /// The thread passes its checkpoint repeatedly.
    Time,
    Write,
    ClientConnection,
    PeerConnection,
    HttpConnection,
    WaitingClerk,
    NewGroup,
}

const NEEDED_THREADS: &[(&str, Cue)] = &[
    ("backup-archive", Cue::Time),
    ("backup-schedule", Cue::Start),
    ("discovery", Cue::Time),
    ("first-users", Cue::Start),
    ("group2-requests", Cue::NewGroup),
    ("groups-catch-up", Cue::Start),
    ("groups-migrator", Cue::NewGroup),
    ("groups-router", Cue::NewGroup),
    ("groups-supervisor", Cue::NewGroup),
    ("groups-updater", Cue::NewGroup),
    ("http-accept", Cue::HttpConnection),
    ("http-history", Cue::Time),
    ("kv1-clock", Cue::Start),
    ("kv1-heartbeat", Cue::Time),
    ("kv1-level", Cue::StartBeforeServing),
    ("kv1-requests", Cue::StartBeforeServing),
    ("kv1-waits", Cue::WaitingClerk),
    ("kv1-watch", Cue::Start),
    ("node", Cue::Time),
    ("oarlock-log", Cue::Start),
    ("oarlock-migration", Cue::NewGroup),
    ("oarlock-spare", Cue::Write),
    ("raft-1-applier", Cue::Write),
    ("raft-1-election", Cue::Start),
    ("raft-1-log-writer", Cue::Write),
    ("raft-1-members", Cue::Start),
    ("raft-1-replication", Cue::Start),
    ("raft-1-snapshots", Cue::Start),
    ("raft-1-verifier", Cue::Start),
    ("reports", Cue::Time),
    ("resp-0", Cue::Write),
    ("resp-accept", Cue::ClientConnection),
    ("resp-exchange", Cue::Start),
    ("rpc-look-up", Cue::StartWithPeer),
    ("rpc1-accept", Cue::PeerConnection),
    ("rpc1-u-in", Cue::StartWithPeer),
    ("rpc1-u-time", Cue::StartWithPeer),
    ("signals", Cue::Start),
    ("tls", Cue::Time),
];

/// A node with every optional feature enabled.
struct Node {
    process: Process,
    addrs: Addrs,
    http_addr: SocketAddr,
    /// The run of `oarlock group add`, once it has begun.
    group_add: Option<Process>,
    dir: tempfile::TempDir,
}

impl Node {
    fn start(cue: Cue, doomed: Option<&str>) -> Self {
        let has_peer = cue == Cue::StartWithPeer;
        let dir = tempfile::tempdir().unwrap();
        let faults = dir.path().join("faults");
        fs::create_dir(&faults).unwrap();
        fs::create_dir(dir.path().join("backups")).unwrap();
        if let Some(thread) = doomed {
            fs::write(faults.join(format!("doomed-{thread}")), "").unwrap();
        }

        let addrs = Addrs::free();
        let http_addr = free_addr();
        let data = dir.path().join("data");
        let serve = if has_peer {
            Serve::new(1, &data, addrs)
                .flag("--peer", format!("2=localhost:{}", free_addr().port()))
        } else {
            Serve::without_id(&data, addrs).flag("--members", addrs.peer)
        };
        let users = dir.path().join("users.acl");
        fs::write(&users, "user default on nopass ~* &* +@all").unwrap();
        let has_users = doomed == Some("first-users") || (doomed.is_none() && !has_peer);
        let serve = if has_users { serve.flag("--users-file", users.display()) } else { serve };
        let certificate = Authority::new(dir.path(), "authority").sign("node");
        let serve = serve
            .flag("--tls-cert", certificate.cert)
            .flag("--tls-key", certificate.key)
            .flag("--tls-addr", free_addr())
            .flag("--http-addr", http_addr)
            .flag("--backup-dir", dir.path().join("backups").display())
            .flag("--segment-bytes", 64 << 10)
            .flag("--snapshot-log-bytes", 64 << 10);

        let mut command = serve.command(oarlock::<&str>([]));
        command.env("OARLOCK_THREAD_FAULTS", faults);
        let process = Process::start(&mut command, dir.path().join("log")).unwrap();
        let node = Self { process, addrs, http_addr, group_add: None, dir };
        if cue == Cue::StartBeforeServing {
            node.process.log().wait_for("serves clients on");
            return node;
        }
        wait_for("it serves", || {
            let error = redis::cmd("PING").exec(&mut node.redis()?).err();
            error.is_none_or(|error| has_users && error.code().is_some()).then_some(())
        });
        node
    }

    fn redis(&self) -> Option<redis::Connection> {
        let client = redis::Client::open(format!("redis://{}/", self.addrs.client)).unwrap();
        client.get_connection().ok()
    }

    fn fault_file(&self, name: &str) -> PathBuf {
        self.dir.path().join("faults").join(name)
    }

    fn wait_for_first_write(&self) {
        wait_for("a write", || redis::cmd("INCR").arg("writes").exec(&mut self.redis()?).ok());
    }

    /// Performs the action `cue`, which brings a thread to its checkpoint. Does not wait for a
    /// reply, because the thread that would reply may be the one that halts.
    fn give(&mut self, cue: Cue) {
        let connect = |addr| TcpStream::connect(addr).expect("the node listens");
        match cue {
            Cue::Start | Cue::StartBeforeServing | Cue::StartWithPeer | Cue::Time => {}
            Cue::Write => {
                let set = redis::cmd("SET").arg("k").arg(vec![7_u8; 16 << 10]).get_packed_command();
                connect(self.addrs.client).write_all(&set).unwrap();
            }
            Cue::ClientConnection => drop(connect(self.addrs.client)),
            Cue::PeerConnection => drop(connect(self.addrs.peer)),
            Cue::HttpConnection => drop(connect(self.http_addr)),
            Cue::WaitingClerk => {
                let end = TcpEnd::connect(EndOptions::client(self.addrs.client.to_string()));
                let mut clerk = Clerk::new(vec![Arc::new(end.unwrap())]);
                std::thread::spawn(move || clerk.pop("jobs", Duration::from_millis(200)));
            }
            Cue::NewGroup => {
                let mut add = oarlock(["group", "add", "--addr", &self.addrs.client.to_string()]);
                let log = self.dir.path().join("group-add.log");
                self.group_add.get_or_insert_with(|| Process::start(&mut add, log).unwrap());
            }
        }
    }

    /// The names of the needed threads that the node has started so far.
    fn needed_threads(&self) -> BTreeSet<String> {
        let files = fs::read_dir(self.fault_file("")).unwrap();
        let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        names.filter_map(|name| Some(name.strip_prefix("started-")?.to_owned())).collect()
    }
}

/// Normalizes a thread's name. Threads whose names differ only in a number, or in the lane (the
/// traffic class) of their connection, run the same code, so testing one of them is enough.
fn without_numbers(name: &str) -> String {
    name.replace(|letter: char| letter.is_ascii_digit(), "").replace("-b-in", "-u-in")
}

#[track_caller]
fn assert_all_threads_are_listed(node: &Node) {
    let listed: Vec<String> = NEEDED_THREADS.iter().map(|(it, _)| without_numbers(it)).collect();
    for thread in node.needed_threads() {
        assert!(listed.contains(&without_numbers(&thread)), "add {thread} to NEEDED_THREADS");
    }
}

fn lose(thread: &str, cue: Cue) {
    let is_doomed_at_start =
        matches!(cue, Cue::Start | Cue::StartBeforeServing | Cue::StartWithPeer);
    let mut node = Node::start(cue, is_doomed_at_start.then_some(thread));
    if !is_doomed_at_start {
        node.wait_for_first_write();
        fs::write(node.fault_file(&format!("doomed-{thread}")), "").unwrap();
    }

    let halted = node.fault_file("halted");
    wait_for(&format!("{thread} reaches its checkpoint"), || {
        node.give(cue);
        halted.exists().then_some(())
    });
    assert_eq!(node.process.ended(), None, "{thread} has not panicked yet");
    fs::remove_file(halted).unwrap();

    let status = node.process.wait_within(PATIENCE);
    assert_eq!(status.map(|status| status.code()), Some(Some(1)), "without {thread}");
    let log = node.process.log().text();
    let error = log.lines().find(|line| line.starts_with("oarlock: ")).unwrap_or_default();
    assert!(error.contains(&format!("thread {thread} ")), "{error:?} does not name {thread}");
    assert!(error.contains("a test has asked for it"), "{error}");
    assert_all_threads_are_listed(&node);
}

#[test]
fn each_needed_thread_that_panics_ends_its_node_with_code_1_and_its_name() {
    for &(thread, cue) in NEEDED_THREADS {
        lose(thread, cue);
    }
}

#[test]
fn a_node_at_work_has_no_needed_thread_but_the_listed_ones() {
    let mut node = Node::start(Cue::Start, None);
    node.wait_for_first_write();
    for &(thread, cue) in NEEDED_THREADS.iter().filter(|(_, cue)| *cue != Cue::StartWithPeer) {
        wait_for(&format!("{thread} starts"), || {
            node.give(cue);
            node.needed_threads().contains(thread).then_some(())
        });
    }
    assert!(node.group_add.as_mut().unwrap().wait_within(PATIENCE).unwrap().success());

    assert!(node.process.terminate().success());
    assert_all_threads_are_listed(&node);
}
