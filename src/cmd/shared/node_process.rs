//! One `oarlock serve` process, as `oarlock cluster` runs it.

use std::fs::OpenOptions;
use std::io;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use oarlock_server::Member;
use oarlock_storage::DiskPersister;

use super::cluster_file::{ClusterFile, node_dir};
use super::shell::quoted;

/// How long a node may take to stop before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a stopping node's process is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// One node of a local cluster: its process, and the arguments that it was started with.
pub(crate) struct NodeProcess {
    pub(crate) member: Member,
    pub(crate) client_addr: String,
    pub(crate) dir: PathBuf,
    /// The file that receives the node's standard error.
    pub(crate) log: PathBuf,
    args: Vec<String>,
    child: Child,
    /// The process has ended, and that has been reported.
    ended: bool,
}

impl NodeProcess {
    /// Starts node `member` with its directory in `dir`.
    pub(crate) fn start(
        dir: &std::path::Path,
        member: &Member,
        others: &[Member],
        cluster: &ClusterFile,
        flags: &[String],
    ) -> anyhow::Result<Self> {
        let node_dir = node_dir(dir, member.id);
        let log = dir.join(format!("node-{}.log", member.id));
        let client_addr = member.client_addr.clone().expect("a local node has a client address");

        let mut args: Vec<String> = ["serve", "--id"].map(str::to_owned).to_vec();
        args.push(member.id.to_string());
        // The user may run the printed command in another directory, where a relative path would start an empty node.
        let absolute_dir = std::path::absolute(&node_dir).unwrap_or_else(|_| node_dir.clone());
        args.extend(["--dir".to_owned(), absolute_dir.display().to_string()]);
        args.extend(["--client-addr".to_owned(), client_addr.clone()]);
        args.extend(["--peer-addr".to_owned(), member.peer_addr.clone()]);

        let mut others =
            others.iter().filter(|other| other.id != member.id && !cluster.joins(other.id));
        if cluster.joins(member.id) {
            let member = others.find_map(|other| other.client_addr.clone());
            args.extend(["--join".to_owned(), member.context("a cluster has another node")?]);
        } else {
            others.for_each(|other| args.extend(["--peer".to_owned(), other.to_string()]));
        }
        args.extend(["--cluster-id".to_owned(), cluster.cluster_id.to_string()]);
        if cluster.founded && !cluster.joins(member.id) {
            args.push("--no-bootstrap".to_owned());
        }
        args.extend_from_slice(flags);

        let stderr = OpenOptions::new().create(true).append(true).open(&log);
        let stderr = stderr.with_context(|| format!("cannot write {}", log.display()))?;
        let program = std::env::current_exe().context("cannot find this program's executable")?;
        let child = Command::new(program)
            .args(&args)
            .args(["--stop-with-stdin", "--ignore-environment"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(stderr)
            .spawn()
            .with_context(|| format!("cannot start node {}", member.id))?;
        Ok(Self {
            member: member.clone(),
            client_addr,
            dir: node_dir,
            log,
            args,
            child,
            ended: false,
        })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The command that starts this node again.
    pub(crate) fn command_line(&self) -> String {
        let args: Vec<String> = self.args.iter().map(quoted).collect();
        format!("{} {}", quoted(oarlock_cli::output::program()), args.join(" "))
    }

    /// Whether the node's data directory is missing.
    pub(crate) fn has_no_directory(&self) -> bool {
        DiskPersister::read_identity(&self.dir).is_ok_and(|identity| identity.is_none())
    }

    pub(crate) fn is_running(&self) -> bool {
        !self.ended
    }

    /// The exit status, returned once, by the first call after the process has ended.
    pub(crate) fn just_ended(&mut self) -> io::Result<Option<ExitStatus>> {
        if self.ended {
            return Ok(None);
        }
        let status = self.child.try_wait()?;
        self.ended = status.is_some();
        Ok(status)
    }

    /// The last line of the node's log, which gives the reason if the node ended by itself.
    pub(crate) fn last_log_line(&self) -> String {
        let text = std::fs::read_to_string(&self.log).unwrap_or_default();
        text.lines().next_back().unwrap_or("its log is empty").to_owned()
    }

    /// Tells the node to stop, by closing its standard input.
    pub(crate) fn ask_to_stop(&mut self) {
        drop(self.child.stdin.take());
    }

    /// Waits for the process to end, and kills it if that takes too long. Returns whether it
    /// stopped by itself.
    pub(crate) fn wait(&mut self) -> io::Result<bool> {
        let deadline = Instant::now() + STOP_TIMEOUT;
        while self.child.try_wait()?.is_none() {
            if Instant::now() >= deadline {
                self.child.kill()?;
                self.child.wait()?;
                return Ok(false);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        self.ended = true;
        Ok(true)
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        self.ask_to_stop();
        // An error means that the process is gone already.
        drop(self.wait());
    }
}
