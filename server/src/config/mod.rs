//! [`Config`]: the complete configuration of a node. Each field is a flag of `oarlock serve`.

pub(crate) mod address;
mod member;
mod membership;
mod tls;

use std::fmt;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use oarlock_kvserver::Level;
use oarlock_kvserver::resp::FirstUsers;
use oarlock_rpc::tcp::{Secret, parse_lone_host};
use oarlock_shards::node::PlacementOptions;

use self::address::normalise;
pub(crate) use self::address::{PEER_PORT, address_for_others, address_or_port};
pub use self::address::{list_entries_in, parse_list_entry};
pub use self::member::Member;
pub use self::membership::{FixedMembers, ListedMembers, MemberSource, Membership};
pub use self::tls::TlsConfig;
use crate::error::Error;
use crate::unix_socket::UnixSocketConfig;
#[doc(inline)]
pub use oarlock_backup::BackupConfig;
use oarlock_backup::NodeConfig;

/// The configuration of a node. Create one with [`Config::new`], and set the fields that you need.
///
/// The memory limit is not a field, because all nodes in a process share one limit: see [`oarlock_raft::memory`]. Each
/// node also accepts as many connections as the process's limit on open files allows, so a process with several busy
/// nodes needs a high limit.
#[derive(Clone)]
#[non_exhaustive]
pub struct Config {
    /// The node's data directory, which is created if it does not exist.
    pub dir: PathBuf,
    /// How the node gets its id and finds the other nodes.
    pub membership: Membership,
    /// The host to listen on, if the hosts in the node's addresses are not local to this machine. In a container, for
    /// example, use `0.0.0.0`.
    pub listen_host: Option<String>,
    /// The `host:port` for the console, `/metrics`, `/livez` and `/readyz`.
    pub http_addr: Option<String>,
    /// The `host:port` at which the node acts only as a Redis Sentinel. It uses the same users and TLS settings as the
    /// client address.
    pub sentinel_addr: Option<String>,
    /// A Unix socket for Redis clients, in addition to the client address. It has the same users, but never requires
    /// TLS.
    pub unix_socket: Option<UnixSocketConfig>,
    /// Whether Redis Cluster clients see a single master for all slots, regardless of the number of groups.
    pub shows_one_master: bool,
    /// Whether a node with an empty directory may bootstrap a new cluster. If not, it does so only after
    /// [`permit_bootstrap`](oarlock_node::permit_bootstrap). Default: `true`.
    pub may_bootstrap: bool,
    /// Prevents the cluster from upgrading beyond this feature level.
    pub hold_level: Option<Level>,
    /// The password that clients must give, until `ACL SETUSER` sets other passwords for the default user.
    pub password: Option<String>,
    /// The initial users, in the format of Redis's `aclfile`. They are created if the cluster has no users. The node
    /// serves no clients until users exist.
    pub first_users: Option<String>,
    /// A password for the user `oarlock-rescue`, which then has all permissions on this node.
    pub rescue_password: Option<String>,
    /// The nodes' shared secret. With it they encrypt their connections, and reject nodes without it.
    pub secret: Option<Secret>,
    /// TLS for clients.
    pub tls: Option<TlsConfig>,
    /// Scheduled backups.
    pub backups: Option<BackupConfig>,
    /// The node's zone, and how long a node may be unreachable before its replicas are recreated on other nodes.
    pub placement: PlacementOptions,
    /// The length of a log segment, within [`SEGMENT_BYTES`](Self::SEGMENT_BYTES). Default: 16 MiB.
    pub segment_bytes: u64,
    /// The minimum log size that triggers a snapshot. A snapshot is due when the log written since the last snapshot
    /// exceeds both this value and four times the size of that snapshot. The factor is lower on a nearly full disk. The
    /// value must be within [`SNAPSHOT_LOG_BYTES`](Self::SNAPSHOT_LOG_BYTES). Default: 8 MiB.
    pub snapshot_log_bytes: u64,
    /// The interval between consistency checks, which compare the replicas of a group. Default: 5 minutes.
    ///
    /// It must be at least one second. The value on the group's leader applies. With `None`, replicas are compared only
    /// on request.
    pub verify_every: Option<Duration>,
    /// The program name to use in the commands that the node suggests in its messages. Default: `oarlock`.
    pub program: String,
}

impl Config {
    /// The allowed values of [`segment_bytes`](Self::segment_bytes).
    pub const SEGMENT_BYTES: RangeInclusive<u64> = 64 << 10..=1 << 30;
    /// The allowed values of [`snapshot_log_bytes`](Self::snapshot_log_bytes).
    pub const SNAPSHOT_LOG_BYTES: RangeInclusive<u64> = 64 << 10..=u64::MAX;
    #[doc(hidden)]
    pub const SEGMENT_BYTES_DEFAULT: u64 = 16 << 20;
    #[doc(hidden)]
    pub const SNAPSHOT_LOG_BYTES_DEFAULT: u64 = 8 << 20;

    /// The defaults for a node with its data in `dir`, and with [`FixedMembers`] or [`ListedMembers`].
    pub fn new(dir: impl Into<PathBuf>, membership: impl Into<Membership>) -> Self {
        Self {
            dir: dir.into(),
            membership: membership.into(),
            listen_host: None,
            http_addr: None,
            sentinel_addr: None,
            unix_socket: None,
            shows_one_master: false,
            may_bootstrap: true,
            hold_level: None,
            password: None,
            first_users: None,
            rescue_password: None,
            secret: None,
            tls: None,
            backups: None,
            placement: PlacementOptions::default(),
            segment_bytes: Self::SEGMENT_BYTES_DEFAULT,
            snapshot_log_bytes: Self::SNAPSHOT_LOG_BYTES_DEFAULT,
            verify_every: Some(oarlock_raft::VERIFY_INTERVAL),
            program: "oarlock".to_owned(),
        }
    }

    pub(crate) fn for_backups(&self) -> NodeConfig<'_> {
        NodeConfig {
            dir: &self.dir,
            backups: self.backups.as_ref(),
            awaits_users: self.first_users.is_some(),
            program: &self.program,
        }
    }

    /// Validates the configuration, and normalises its addresses and zone. Returns an error for the first invalid
    /// setting.
    #[doc(hidden)]
    pub fn checked(mut self) -> Result<Self, Error> {
        self.check().map_err(Error::Config)?;
        Ok(self)
    }

    fn check(&mut self) -> Result<(), String> {
        if self.dir.as_os_str().is_empty() {
            return Err("dir is empty: name the node's directory".to_owned());
        }
        self.membership.check()?;
        if let Some(host) = &mut self.listen_host {
            *host = parse_lone_host(host).map_err(|why| format!("listen_host: {why}"))?;
        }
        normalise("http_addr", self.http_addr.as_mut())?;
        normalise("sentinel_addr", self.sentinel_addr.as_mut())?;
        normalise("tls.addr", self.tls.as_mut().and_then(|tls| tls.addr.as_mut()))?;
        self.unix_socket.as_mut().map_or(Ok(()), UnixSocketConfig::check)?;
        self.backups.as_ref().map_or(Ok(()), BackupConfig::check)?;

        if let Some(zone) = &mut self.placement.zone {
            *zone = parse_zone(zone).map_err(|why| format!("placement.zone: {why}"))?;
        }
        if self.placement.replace_after < Duration::from_secs(1) {
            return Err("placement.replace_after is too short: give a second or more".to_owned());
        }
        if self.verify_every.is_some_and(|time| time < Duration::from_secs(1)) {
            return Err("verify_every is too short: give a second or more".to_owned());
        }
        if let Some(hold) = self.hold_level {
            hold.check_served().map_err(|why| format!("hold_level: {why}"))?;
        }
        self.parsed_first_users()?;
        for password in [&self.password, &self.rescue_password].into_iter().flatten() {
            if password.is_empty() {
                return Err("a password cannot be empty; give `None` for no password".to_owned());
            }
            if password.ends_with('\n') {
                return Err("a password ends with a newline; trim it after reading it from a file"
                    .to_owned());
            }
        }

        for (field, bytes, allowed) in [
            ("segment_bytes", self.segment_bytes, Self::SEGMENT_BYTES),
            ("snapshot_log_bytes", self.snapshot_log_bytes, Self::SNAPSHOT_LOG_BYTES),
        ] {
            if !allowed.contains(&bytes) {
                return Err(format!("{field} is {bytes}: give a value within {allowed:?}"));
            }
        }
        Ok(())
    }

    pub(crate) fn parsed_first_users(&self) -> Result<Option<FirstUsers>, String> {
        let Some(text) = &self.first_users else { return Ok(None) };
        FirstUsers::parse(text, self.password.as_deref())
            .map(Some)
            .map_err(|why| format!("--users-file: {why}"))
    }

    /// Whether the node uses discovery to determine its id and its cluster.
    pub(crate) fn has_listed_members(&self) -> bool {
        matches!(self.membership, Membership::Listed(_))
    }
}

/// Leaves out the passwords and the secret.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("dir", &self.dir)
            .field("membership", &self.membership)
            .finish_non_exhaustive()
    }
}

/// Parses the name of a zone.
pub fn parse_zone(name: &str) -> Result<String, String> {
    const BYTES_MAX: usize = 63;

    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if is_plain && (1..=BYTES_MAX).contains(&name.len()) {
        return Ok(name.to_ascii_lowercase());
    }
    Err(format!("a zone has 1 to {BYTES_MAX} letters, digits, dots, hyphens and underscores"))
}
