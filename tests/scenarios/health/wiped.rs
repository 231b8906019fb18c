//! Nodes that have lost their directories wait instead of bootstrapping, because backups of their cluster exist.
//! Clients and operators are told why, and which command to run.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;

use oarlock_processes::{Addrs, Process, Serve, free_addr};
use redis::Commands as _;
use tempfile::TempDir;

use super::watched::try_get;
use crate::support::processes::{program, redis_at, run, run_ok, wait_for};

/// An exit code of `oarlock health`.
const KEYS_NOT_SERVED: i32 = 9;

#[derive(Clone, Copy)]
enum Membership {
    Peers,
    Members,
}

/// Nodes that share one directory for backups. The tests send their requests to the first node.
struct Site {
    nodes: Vec<Process>,
    addrs: Vec<Addrs>,
    http_addr: SocketAddr,
    membership: Membership,
    dir: TempDir,
}

impl Site {
    /// Starts `count` nodes, and writes two keys, with a backup between the two writes. Then
    /// restarts the nodes, after deleting the data directories of the first `wiped` nodes.
    fn wiped(wiped: usize, count: usize, membership: Membership) -> Self {
        let addrs = (0..count).map(|_| Addrs::free()).collect();
        let dir = tempfile::tempdir().unwrap();
        let mut site = Self { nodes: Vec::new(), addrs, http_addr: free_addr(), membership, dir };
        // Start without a backup schedule. While a scheduled backup is running, the node would not
        // serve the manual backup below.
        site.start(None);
        fs::create_dir(site.path("backups")).unwrap();
        wait_for("a write", || site.redis().set::<_, _, ()>("key", "old").ok());
        let backup = site.path("backups/scheduled-2020-01-01T00-00-00Z");
        site.ask(&["backup", backup.to_str().unwrap()]);
        site.redis().set::<_, _, ()>("later", "in no backup").unwrap();
        let addr = site.addrs[0].client;
        wait_for("all nodes have the write", || program().ask(addr, &["verify"]).ok());

        site.stop();
        (1..=wiped).for_each(|id| fs::remove_dir_all(site.dir_of(id)).unwrap());
        site.start(Some("backups"));
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn dir_of(&self, id: usize) -> PathBuf {
        self.path(&format!("node-{id}"))
    }

    fn start(&mut self, backups: Option<&str>) {
        let peers: Vec<_> = self.addrs.iter().map(|addrs| addrs.peer.to_string()).collect();
        for (id, &addrs) in (1..).zip(&self.addrs) {
            let dir = self.dir_of(id);
            let mut serve = match self.membership {
                Membership::Peers => {
                    Serve::new(id, &dir, addrs).peers(peers.len(), |it| &peers[it - 1])
                }
                Membership::Members => {
                    Serve::without_id(&dir, addrs).flag("--members", peers.join(","))
                }
            };
            if let Some(name) = backups {
                serve = serve.flag("--backup-dir", self.path(name).display());
            }
            serve = serve.flag("--segment-bytes", 1 << 16);
            if id == 1 {
                serve = serve.flag("--http-addr", self.http_addr);
            }
            let mut command = serve.command(program().command());
            self.nodes.push(Process::start(&mut command, dir.with_extension("log")).unwrap());
        }
    }

    fn stop(&mut self) {
        self.nodes.drain(..).for_each(|mut node| assert!(node.terminate().success()));
    }

    fn redis(&self) -> redis::Connection {
        redis_at(self.addrs[0].client)
    }

    fn ask(&self, args: &[&str]) -> String {
        program().ask(self.addrs[0].client, args).unwrap()
    }

    #[track_caller]
    fn assert_explains(&self, text: &str) {
        let backups = self.path("backups");
        let dir = self.dir_of(1);
        let cause = format!(
            "will not bootstrap a new cluster, because it has found the backup {}",
            backups.display()
        );
        let restore = format!("restore {} --dir {}", backups.display(), dir.display());
        let fixes = [&restore, "`--with DIR`", "with an empty --backup-dir"];
        for words in fixes.into_iter().chain([cause.as_str()]) {
            assert!(text.contains(words), "`{words}` is missing in: {text}");
        }
        assert!(!text.contains("majority"), "{text}");
    }

    /// Checks that the HTTP health probe and the log explain why the node waits. The client address
    /// is not checked. A node with a member list opens its client address only once it is in a
    /// cluster, so that clients use other nodes until then.
    fn assert_probe_and_log_explain(&self) {
        let port = self.http_addr.port();
        let names_backup = |body: &str| body.contains("it has found the backup");
        let unready = wait_for("the node names the backup", || {
            try_get(port, "/readyz").filter(|it| it.code == 503 && names_backup(&it.body))
        });
        self.assert_explains(&unready.body);

        // The log is written by a separate thread.
        let line = wait_for("the log names the backup", || {
            self.nodes[0].log().text().lines().find(|line| names_backup(line)).map(str::to_owned)
        });
        self.assert_explains(&line);
    }

    fn assert_clients_and_tools_explain(&self) {
        let refusal = self.redis().set::<_, _, ()>("key", "new").unwrap_err();
        assert_eq!(refusal.code(), Some("CLUSTERDOWN"), "{refusal}");
        self.assert_explains(&refusal.to_string());

        let addr = self.addrs[0].client.to_string();
        let [health, _] = ["health", "status"].map(|tool| {
            let output = run(&[tool, "--addr", &addr]);
            self.assert_explains(
                &String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
            );
            output.status.code()
        });
        assert_eq!(health, Some(KEYS_NOT_SERVED));
    }

    fn begin_empty(&mut self) {
        self.stop();
        fs::create_dir(self.path("new-backups")).unwrap();
        self.start(Some("new-backups"));
        let key: Option<String> = wait_for("a read", || self.redis().get("key").ok());
        assert_eq!(key, None);
    }
}

#[virtual_time::test]
fn wiped_nodes_with_ids_name_their_backups_and_begin_empty_without_them() {
    for count in [1, 3] {
        let mut site = Site::wiped(count, count, Membership::Peers);
        site.assert_probe_and_log_explain();
        site.assert_clients_and_tools_explain();
        site.begin_empty();
    }
}

#[virtual_time::test]
fn the_suggested_fix_keeps_the_later_writes_of_a_surviving_directory() {
    let mut site = Site::wiped(2, 3, Membership::Peers);
    site.assert_probe_and_log_explain();

    let addr = site.addrs[2].client.to_string();
    let health = wait_for("a lost majority", || {
        let output = run(&["health", "--addr", &addr]);
        let text = String::from_utf8(output.stdout).unwrap();
        (output.status.code() == Some(KEYS_NOT_SERVED) && text.contains("majority")).then_some(text)
    });
    assert!(!health.contains("are empty"), "{health}");

    site.stop();
    let [backups, left, new] = [site.path("backups"), site.dir_of(3), site.path("new")];
    let [backups, left, new] = [&backups, &left, &new].map(|path| path.to_str().unwrap());
    let said = run_ok(&["restore", backups, "--dir", new, "--with", left]);
    assert!(said.contains("restored: 2 keys"), "{said}");
}

#[virtual_time::test]
fn a_wiped_listed_node_names_its_backups_and_begins_empty_without_them() {
    let mut site = Site::wiped(1, 1, Membership::Members);
    site.assert_probe_and_log_explain();
    site.begin_empty();
}

#[virtual_time::test]
fn wiped_listed_nodes_name_their_backups_and_join_the_node_that_is_restored() {
    let mut site = Site::wiped(3, 3, Membership::Members);
    site.assert_probe_and_log_explain();

    // The other two nodes go on waiting.
    assert!(site.nodes.remove(0).terminate().success());
    fs::remove_dir_all(site.dir_of(1)).unwrap();
    let serve = Serve::without_id(&site.dir_of(1), site.addrs[0]);
    let backups = site.path("backups").display().to_string();
    let args = serve.args();
    let flags = args[1..].iter().map(String::as_str);
    run_ok(&["restore", &backups].into_iter().chain(flags).collect::<Vec<_>>());

    let peers: Vec<_> = site.addrs.iter().map(|addrs| addrs.peer.to_string()).collect();
    let mut command = serve.flag("--members", peers.join(",")).command(program().command());
    let _restored = Process::start(&mut command, site.path("restored.log")).unwrap();
    let key: String = wait_for("a read", || redis_at(site.addrs[1].client).get("key").ok());
    assert_eq!(key, "old");
}
