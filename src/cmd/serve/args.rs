//! The command line of `oarlock serve`.

use std::path::PathBuf;
use std::time::Duration;

use oarlock_cli::address::{check_address, check_host};
use oarlock_cli::size;
use oarlock_shards::node::PlacementOptions;

use super::{discovery, settings, tls};
use crate::cmd::backup::schedule::ScheduleArgs;
use crate::cmd::http::HttpArgs;
use crate::cmd::shared::level;
use crate::cmd::shared::member::Member;
use crate::cmd::shared::process::logging::LogArgs;

/// Run one node of a cluster. The same command line starts it again.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(super) discovery: discovery::Flags,
    #[command(flatten)]
    settings: settings::Flags,
    /// This node's id, from 1. No other node of the cluster may ever have it. Not with --members.
    #[arg(id = "id", long, value_name = "ID", required_unless_present = "list",
          value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) given_id: Option<u64>,
    /// This node's data directory; created if it does not exist.
    #[arg(long)]
    pub(super) dir: PathBuf,
    /// The address for clients. With 0.0.0.0 or [::] the node listens on all addresses of the
    /// machine, and cluster-aware clients are told only its port. With --members the default is
    /// the peer address with a port that is 100 lower: 7001.
    #[arg(long = "client-addr", value_name = "HOST:PORT", required_unless_present = "list",
          value_parser = check_address)]
    pub(super) given_client_addr: Option<String>,
    /// The address for the other nodes, as they have it in --peer. They cannot connect to 0.0.0.0:
    /// see --listen-host. With --members the default is this machine's address among them.
    #[arg(long = "peer-addr", value_name = "HOST:PORT", required_unless_present = "list",
          value_parser = check_address)]
    pub(super) given_peer_addr: Option<String>,
    // The id and the addresses as given or as found; `identity::settle` fills them in.
    #[arg(skip)]
    pub(super) id: u64,
    #[arg(skip)]
    pub(super) client_addr: String,
    #[arg(skip)]
    pub(super) peer_addr: String,
    #[command(flatten)]
    pub(super) http: HttpArgs,
    /// Listen on this host, with the ports above, if the machine does not have the hosts above
    /// itself: 0.0.0.0 in a container, for example.
    #[arg(long, value_name = "HOST", value_parser = check_host)]
    pub(super) listen_host: Option<String>,
    /// Another node: its id, its --peer-addr and, after a slash, its --client-addr for
    /// cluster-aware clients. Give the flag once for each node. This node may be among them, so
    /// that all nodes can share one list.
    #[arg(long = "peer", value_name = "ID=HOST:PORT[/HOST:PORT]")]
    pub(super) peers: Vec<Member>,
    /// Join a running cluster, given the client address of one of its nodes. Then make this node a
    /// member with `oarlock member add` or `replace`. A node that has joined restarts with the same
    /// command line, even if no node answers at this address.
    #[arg(long, value_name = "HOST:PORT", value_parser = check_address, conflicts_with = "peers")]
    pub(super) join: Option<String>,
    /// Never bootstrap a new cluster: the cluster exists already. If this node's directory is
    /// empty, the node waits for a leader.
    #[arg(long)]
    pub(super) no_bootstrap: bool,
    /// Another name for --no-bootstrap.
    #[arg(long)]
    pub(super) founded: bool,
    /// The cluster's id; by default read from the directory, or derived from the members.
    #[arg(long)]
    pub(super) cluster_id: Option<u64>,
    /// The length of a log segment. Small segments make better use of a small disk.
    #[arg(long, value_name = "BYTES", default_value_t = 16 << 20,
          value_parser = clap::value_parser!(u64).range(64 << 10..=1 << 30))]
    pub(super) segment_bytes: u64,
    /// Take a snapshot when the log since the last snapshot is longer than this, and longer than
    /// half of that snapshot. A lower value saves memory and shortens restarts, but writes more to
    /// the disk.
    #[arg(long, value_name = "BYTES", default_value_t = 8 << 20,
          value_parser = clap::value_parser!(u64).range(64 << 10..))]
    pub(super) snapshot_log_bytes: u64,
    /// The memory that this node may use, such as 2G. Without it, the node takes the least of the
    /// machine's memory, its container's limit and `ulimit`. The data may be larger than this.
    #[arg(long, value_name = "SIZE", value_parser = size::parse)]
    pub(super) memory: Option<usize>,
    /// Has no effect: a leader always confirms its leadership with a majority before it answers a
    /// read. Accepted so that existing command lines keep working.
    #[arg(long, value_name = "MAX_DRIFT_PERCENT",
          value_parser = clap::value_parser!(u32).range(0..=50))]
    pub(super) lease_reads: Option<u32>,
    /// A file whose first line is the password that clients must give (`AUTH`), until `ACL SETUSER`
    /// gives the default user others. `oarlock put`, `oarlock member` and the like need it too, except
    /// on this machine while the cluster has no users; `oarlock status` does not.
    #[arg(long, value_name = "FILE")]
    pub(super) password_file: Option<PathBuf>,
    /// A file with a password for the user oarlock-rescue, which then has all rights at this node. Use it
    /// when the passwords of all administrators are lost.
    #[arg(long, value_name = "FILE")]
    pub(super) rescue_password_file: Option<PathBuf>,
    /// A file whose first line is the nodes' shared secret: 64 hexadecimal digits, as from `openssl
    /// rand -hex 32`. Nodes then encrypt their connections, and reject nodes without the secret.
    /// Give all nodes the same secret or none, and stop all of them before you change it.
    #[arg(long, value_name = "FILE")]
    pub(super) secret_file: Option<PathBuf>,
    /// Keep the cluster from rising above this level, so that its nodes can go back to an earlier
    /// version: 1 is the level of 0.1.0. The cluster rises once no node has this flag.
    #[arg(long, value_name = "LEVEL", value_parser = level::parse)]
    pub(super) hold_level: Option<u32>,
    #[command(flatten)]
    pub(super) placement: PlacementArgs,
    #[command(flatten)]
    pub(super) log: LogArgs,
    #[command(flatten)]
    pub(super) backups: ScheduleArgs,
    /// Stop when standard input closes, which happens when the parent process ends.
    #[arg(long, hide = true)]
    pub(super) stop_with_stdin: bool,
    #[command(flatten)]
    pub(super) tls: tls::TlsArgs,
}

// The flags for clusters whose groups are on some nodes only: see `oarlock group replicas`.
#[derive(clap::Args)]
pub(super) struct PlacementArgs {
    /// The name of this node's rack or data centre. The replicas of a group go to different zones, as far
    /// as there are enough.
    #[arg(long, value_name = "NAME", value_parser = check_zone)]
    zone: Option<String>,
    /// Make the replicas of a node anew on other nodes once it has not answered for this long. Only
    /// after `oarlock group replicas`, and only if a node is to spare.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = discovery::parse_time)]
    replace_after: Duration,
}

impl PlacementArgs {
    pub(super) fn options(&self) -> PlacementOptions {
        let mut options = PlacementOptions::default();
        options.zone.clone_from(&self.zone);
        options.replace_after = self.replace_after;
        options
    }
}

fn check_zone(name: &str) -> Result<String, String> {
    const BYTES_MAX: usize = 63;

    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if is_plain && (1..=BYTES_MAX).contains(&name.len()) {
        return Ok(name.to_ascii_lowercase());
    }
    Err(format!("a zone has 1 to {BYTES_MAX} letters, digits, dots, hyphens and underscores"))
}
