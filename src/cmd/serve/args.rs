//! The command line of `oarlock serve`, and the configuration that it stands for.

use std::path::PathBuf;
use std::time::Duration;

use oarlock_cli::address::{check_address, check_host, warn};
use oarlock_cli::duration;
use oarlock_cli::output::program;
use oarlock_cli::secret::{read_password, read_secret};
use oarlock_cli::size;
use oarlock_migrate::backup::bucket::BucketArgs;
use oarlock_server::{
    BackupConfig, Config, FixedMembers, Level, ListedMembers, Member, MemberSource, Membership,
    PlacementOptions, parse_list_entry, parse_zone,
};

use crate::cmd::shared::level;
use crate::cmd::shared::member::parse_member;
use crate::cmd::shared::node_tls::NodeTls;
use crate::cmd::shared::process::logging::LogArgs;
use crate::cmd::shared::settings;
use crate::cmd::shared::unix_socket::{UnixSocketArgs, check_client_address};

/// Run one node of a cluster. Use the same command line to restart it.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    discovery: ListArgs,
    #[command(flatten)]
    settings: settings::Flags,
    /// This node's id, 1 or higher. No other node of the cluster may ever use it. Cannot be
    /// combined with --members.
    #[arg(long, value_name = "ID", required_unless_present = "list",
          value_parser = clap::value_parser!(u64).range(1..))]
    id: Option<u64>,
    /// This node's data directory; created if it does not exist.
    #[arg(long)]
    pub(super) dir: PathBuf,
    /// The address for clients. With 0.0.0.0 or [::] the node listens on all addresses of the
    /// machine, and cluster-aware clients are told only its port. With --members the default is
    /// the peer address with a port that is 100 lower: 7001.
    #[arg(long, value_name = "HOST:PORT", required_unless_present = "list",
          value_parser = check_client_address)]
    client_addr: Option<String>,
    #[command(flatten)]
    unix: UnixSocketArgs,
    /// The address at which the other nodes reach this one, as given in their --peer flags. They
    /// cannot connect to 0.0.0.0: see --listen-host. With --members the default is this machine's
    /// address in that list.
    #[arg(long, value_name = "HOST:PORT", required_unless_present = "list",
          value_parser = check_address)]
    peer_addr: Option<String>,
    /// Serve the Redis Sentinel protocol at this address, by convention on port 26379. It uses the
    /// same users and TLS settings as the client address.
    #[arg(long, value_name = "HOST:PORT", value_parser = check_address)]
    sentinel_addr: Option<String>,
    /// Report a single master for all slots to cluster clients, even with several groups. Clients
    /// that send DBSIZE, KEYS or SCAN to every master then see each key once.
    #[arg(long)]
    one_master: bool,
    /// Serve the console, /metrics, /livez and /readyz at this address. --listen-host does not apply
    /// to it.
    #[arg(long, value_name = "HOST:PORT", value_parser = check_address)]
    http_addr: Option<String>,
    /// Bind to this host instead of the hosts in the addresses above, keeping their ports. Use it
    /// if those hosts are not local to the machine: 0.0.0.0 in a container, for example.
    #[arg(long, value_name = "HOST", value_parser = check_host)]
    listen_host: Option<String>,
    /// Another node: its id, its --peer-addr and, after a slash, its --client-addr for
    /// cluster-aware clients. Give the flag once for each node. This node may be among them, so
    /// that all nodes can share one list.
    #[arg(long = "peer", value_name = "ID=HOST:PORT[/HOST:PORT]", value_parser = parse_member)]
    peers: Vec<Member>,
    /// Join a running cluster, given the client address of one of its nodes. Then make this node a
    /// member with `oarlock member add` or `replace`. A node that has joined restarts with the same
    /// command line, even if no node answers at this address.
    #[arg(long, value_name = "HOST:PORT", value_parser = check_address, conflicts_with = "peers")]
    join: Option<String>,
    /// Bootstrap a new cluster only after `oarlock bootstrap` has permitted it. Until then, a
    /// node with an empty directory waits for the leader of an existing cluster.
    #[arg(long)]
    no_bootstrap: bool,
    /// The cluster's id; by default read from the directory, or derived from the members.
    #[arg(long)]
    cluster_id: Option<u64>,
    /// The size of a log segment in bytes. Small segments make better use of a small disk.
    #[arg(long, value_name = "BYTES", default_value_t = Config::SEGMENT_BYTES_DEFAULT,
          value_parser = clap::value_parser!(u64).range(Config::SEGMENT_BYTES))]
    segment_bytes: u64,
    /// Take a snapshot when the log since the last snapshot is longer than this, and longer than
    /// four times that snapshot (less on a nearly full disk). A lower value saves memory and shortens restarts, but writes more to
    /// the disk.
    #[arg(long, value_name = "BYTES", default_value_t = Config::SNAPSHOT_LOG_BYTES_DEFAULT,
          value_parser = clap::value_parser!(u64).range(*Config::SNAPSHOT_LOG_BYTES.start()..))]
    snapshot_log_bytes: u64,
    /// The memory limit of this node, such as 2G. The default is the smallest of the machine's
    /// memory, the container's limit and `ulimit`. The data may be larger than this.
    #[arg(long, value_name = "SIZE", value_parser = size::parse)]
    pub(super) memory: Option<usize>,
    /// A file whose first line is the password that clients must give (`AUTH`), until `ACL SETUSER`
    /// sets other passwords for the default user. `oarlock put`, `oarlock member` and similar
    /// commands need it too, except on this machine while the cluster has no users; `oarlock
    /// status` does not.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// A file with lines such as `user admin on >PASSWORD ~* &* +@all`, like Redis's aclfile. A
    /// cluster that has no users yet creates these before it serves a client. Later changes to the
    /// file have no effect.
    #[arg(long, value_name = "FILE")]
    users_file: Option<PathBuf>,

    /// A file with a password for the user oarlock-rescue, who then has all permissions at this
    /// node. Use it when the passwords of all administrators are lost.
    #[arg(long, value_name = "FILE")]
    rescue_password_file: Option<PathBuf>,
    /// A file whose first line is the nodes' shared secret: 64 hexadecimal digits, as from `openssl
    /// rand -hex 32`. Nodes then encrypt their connections, and reject nodes without the secret.
    /// Give all nodes the same secret or none.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,

    /// A second secret that this node also accepts from other nodes. It lets you rotate the secret
    /// one node at a time.
    #[arg(long, value_name = "FILE", requires = "secret_file")]
    other_secret_file: Option<PathBuf>,
    /// Do not raise the cluster's feature level above this one, so that you can still downgrade its
    /// nodes. Version 0.5.0 has level 5. The level rises once no node has this flag.
    #[arg(long, value_name = "LEVEL", value_parser = level::parse)]
    hold_level: Option<u32>,
    /// How often the replicas of each group compare their data and check their files in the
    /// background. With `off`, only `oarlock verify` does so. Use the same interval on all nodes.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_interval)]
    verify_every: Interval,
    #[command(flatten)]
    placement: PlacementArgs,
    #[command(flatten)]
    pub(super) log: LogArgs,
    #[command(flatten)]
    backups: BackupArgs,
    /// Stop when standard input closes, which happens when the parent process ends.
    #[arg(long, hide = true)]
    pub(super) stop_with_stdin: bool,
    #[command(flatten)]
    tls: NodeTls,
    /// A second address for clients, which accepts only TLS. --client-addr then accepts both
    /// plaintext and TLS.
    #[arg(long, value_name = "HOST:PORT", value_parser = check_address, requires = "tls_cert",
          help_heading = "TLS")]
    tls_addr: Option<String>,
}

impl Args {
    /// The node's configuration. Reads the files with the passwords and the secret.
    pub(super) fn config(&self) -> anyhow::Result<Config> {
        let mut config = Config::new(&self.dir, self.membership());
        config.listen_host.clone_from(&self.listen_host);
        config.sentinel_addr.clone_from(&self.sentinel_addr);
        config.unix_socket = self.unix.config();
        config.shows_one_master = self.one_master;
        config.http_addr.clone_from(&self.http_addr);
        config.may_bootstrap = !self.no_bootstrap;
        config.hold_level = self.hold_level.map(Level::new);
        config.password = self.password_file.as_deref().map(read_password).transpose()?;
        config.rescue_password =
            self.rescue_password_file.as_deref().map(read_password).transpose()?;
        config.secret = self.secret_file.as_deref().map(read_secret).transpose()?;
        if let Some(other) = self.other_secret_file.as_deref().map(read_secret).transpose()? {
            config.secret = config.secret.map(|own| own.also_accepting(&other));
        }
        config.first_users =
            self.users_file.as_deref().map(oarlock_server::text::read).transpose()?;
        config.tls = self.tls.config();
        if let Some(tls) = &mut config.tls {
            tls.addr.clone_from(&self.tls_addr);
        }
        config.backups = self.backups.config();
        config.placement = self.placement.options();
        config.segment_bytes = self.segment_bytes;
        config.snapshot_log_bytes = self.snapshot_log_bytes;
        config.verify_every = self.verify_every.0;
        config.program = program();
        Ok(config)
    }

    fn membership(&self) -> Membership {
        if let Some(mut listed) = self.discovery.listed_members() {
            listed.peer_addr.clone_from(&self.peer_addr);
            listed.client_addr.clone_from(&self.client_addr);
            return listed.into();
        }

        let (Some(id), Some(peer_addr), Some(client_addr)) =
            (self.id, &self.peer_addr, &self.client_addr)
        else {
            unreachable!("clap requires the id and both addresses without --members");
        };
        let mut fixed = FixedMembers::new(id, peer_addr, client_addr);
        fixed.peers.clone_from(&self.peers);
        fixed.join.clone_from(&self.join);
        fixed.cluster_id = self.cluster_id;
        fixed.into()
    }
}

// The flags for discovery, in which a node finds its id and its cluster automatically.
#[derive(clap::Args)]
#[group(skip)]
struct ListArgs {
    /// The peer addresses of all nodes, the same on every machine; or one name that resolves to
    /// them, with --expect. The default port is 7101. The nodes then choose their ids, and
    /// bootstrap or join the cluster automatically. A node that has lost its data rejoins in place
    /// of its old member.
    #[arg(long, value_name = "HOST[:PORT],…", value_delimiter = ',', value_parser = parse_listed,
          group = "list", conflicts_with_all = ["id", "peers", "join", "cluster_id"])]
    members: Vec<String>,
    /// Like --members, but read from a file with one address per line; requires --expect. The node
    /// rereads the file every second, so the cluster can grow and shrink without a restart.
    #[arg(long, value_name = "FILE", group = "list", requires = "expect",
          conflicts_with_all = ["id", "peers", "join", "cluster_id"])]
    members_file: Option<PathBuf>,
    /// How many nodes a new cluster waits for. The cluster may grow beyond this number, and never
    /// shrinks below it automatically. Default: the length of a fixed list.
    #[arg(long, value_name = "NODES", requires = "list",
          value_parser = clap::value_parser!(u8).range(1..=31))]
    expect: Option<u8>,
    /// Remove a member that is no longer listed once it has been unreachable for this long.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_time)]
    remove_after: Duration,
}

impl ListArgs {
    fn listed_members(&self) -> Option<ListedMembers> {
        let mut listed = ListedMembers::new(match &self.members_file {
            Some(file) => MemberSource::File(file.clone()),
            None if self.members.is_empty() => return None,
            None => MemberSource::Addresses(self.members.clone()),
        });
        listed.expect = self.expect;
        listed.remove_after = self.remove_after;
        Some(listed)
    }
}

#[derive(clap::Args)]
struct BackupArgs {
    /// Write scheduled backups to this directory, which must exist; or to a bucket, as
    /// `s3://BUCKET/PREFIX`. Give all nodes the same backup flags: they coordinate which node makes
    /// each backup.
    #[arg(long, value_name = "DIR", help_heading = "Backups")]
    backup_dir: Option<PathBuf>,
    /// The time between two backups, such as 30m, 6h or 1d [default: 1h].
    #[arg(long, value_name = "TIME", help_heading = "Backups", requires = "backup_dir", value_parser = parse_period)]
    backup_every: Option<Duration>,
    /// How many scheduled backups to keep [default: 24].
    #[arg(long, value_name = "COUNT", help_heading = "Backups", requires = "backup_dir",
          value_parser = clap::value_parser!(u32).range(1..))]
    backup_keep: Option<u32>,

    /// Do not archive the log next to the backups. This disables point-in-time recovery: only the
    /// backups themselves can be restored.
    #[arg(long, help_heading = "Backups", requires = "backup_dir")]
    no_archive: bool,

    #[command(flatten)]
    bucket: BucketArgs,
}

impl BackupArgs {
    fn config(&self) -> Option<BackupConfig> {
        let mut config = BackupConfig::new(self.backup_dir.as_ref()?);
        config.every = self.backup_every.unwrap_or(config.every);
        config.keep = self.backup_keep.unwrap_or(config.keep);
        config.bucket = self.bucket.options();
        config.archives_log = !self.no_archive;
        // Backups are verified by running this program again. Prefer `/proc/self/exe`, which still works after an
        // upgrade has replaced the executable.
        let running = Some(PathBuf::from("/proc/self/exe")).filter(|path| path.exists());
        config.verifier = running.or_else(|| std::env::current_exe().ok());
        Some(config)
    }
}

// The flags for clusters whose groups are on some nodes only: see `oarlock group replicas`.
#[derive(clap::Args)]
struct PlacementArgs {
    /// The name of this node's rack or data centre. The replicas of a group are placed in different
    /// zones, if there are enough zones.
    #[arg(long, value_name = "NAME", value_parser = parse_zone)]
    zone: Option<String>,
    /// Recreate a node's replicas on other nodes once it has been unreachable for this long.
    /// Applies only after `oarlock group replicas`, and only if there is a spare node.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_time)]
    replace_after: Duration,
}

impl PlacementArgs {
    fn options(&self) -> PlacementOptions {
        let mut options = PlacementOptions::default();
        options.zone.clone_from(&self.zone);
        options.replace_after = self.replace_after;
        options
    }
}

fn parse_listed(text: &str) -> Result<String, String> {
    parse_list_entry(text, warn)
}

fn parse_time(text: &str) -> Result<Duration, String> {
    let seconds = text.trim().parse().map(Duration::from_secs);
    let time = seconds.or_else(|_| duration::parse(text))?;
    Some(time)
        .filter(|time| *time >= Duration::from_secs(1))
        .ok_or_else(|| "expected a time of one second or more, such as 90s or 10m".to_owned())
}

/// A time, or `None` for never.
#[derive(Clone, Copy)]
struct Interval(Option<Duration>);

fn parse_interval(text: &str) -> Result<Interval, String> {
    let time = (text != "off").then(|| parse_time(text)).transpose();
    time.map(Interval).map_err(|why| format!("{why}, or `off`"))
}

fn parse_period(text: &str) -> Result<Duration, String> {
    let period = duration::parse(text).ok().filter(|it| BackupConfig::is_period(*it));
    period.ok_or_else(|| {
        "expected a duration with a unit, from 1s to 366d, such as `30m`, `6h` or `1d`".to_owned()
    })
}
