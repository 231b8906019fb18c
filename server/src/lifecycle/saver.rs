//! The work behind `SAVE`, `BGSAVE` and `redis-cli --rdb`.
//!
//! An RDB file is produced in the same way as by `oarlock export`: the node makes a backup, and converts that backup.
//! Both the backup and the RDB file are stored temporarily in the node's data directory.

use std::fs::File;
use std::io::{self, Seek as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use oarlock_kvserver::resp::Saver;
use oarlock_raft::memory;
use oarlock_rpc::{End, Router};
use oarlock_shards::node::{Replayed, ShardedNode};
use oarlock_storage::inspect::{Salvage, Scratch};

use oarlock_backup::copy::copy;
use oarlock_backup::export::write_rdb;
use oarlock_backup::incomplete::Incomplete;
use oarlock_backup::schedule::LocalEnd;
use oarlock_backup::source::{Source, TIME_LIMIT};

/// The free disk space that an export requires, as a multiple of the data size. It covers the backup, the RDB file and
/// the node's own snapshots.
const COPIES: u64 = 4;
/// While the backup's log is replayed, changes that are not yet written to disk may use the node's memory limit divided
/// by this number.
const MEMORY_DIVISOR: u64 = 16;

pub(super) struct NodeSaver {
    groups: Arc<ShardedNode>,
    local_end: Arc<dyn End>,
    destination: PathBuf,
}

impl NodeSaver {
    /// Creates the saver for the node in `dir`. `services` are the RPC services of the node's client address.
    pub(super) fn new(groups: Arc<ShardedNode>, services: Router, dir: &Path) -> Self {
        let destination = dir.join("export");
        // Remove an incomplete export that a killed process left behind, by taking its directory over and dropping it.
        if destination.with_extension("incomplete").exists() {
            drop(Incomplete::begin_over(&destination));
        }
        Self { groups, local_end: Arc::new(LocalEnd(services)), destination }
    }

    fn check_room(&self, file: &File) -> io::Result<()> {
        let disk = rustix::fs::fstatvfs(file)?;
        let status = self.groups.store().status();
        let needed = COPIES * status.data_bytes + status.raft_state_bytes;
        if disk.f_bavail * disk.f_frsize < needed {
            return Err(io::Error::other(format!(
                "an RDB file needs {needed} free bytes on this node's disk; use `oarlock export`"
            )));
        }
        Ok(())
    }
}

impl Saver for NodeSaver {
    fn snapshot(&self) -> io::Result<()> {
        for member in
            self.groups.levels().into_keys().filter_map(|group| self.groups.member_of(group))
        {
            member.replicated().take_snapshot(TIME_LIMIT).map_err(io::Error::other)?;
        }
        Ok(())
    }

    fn export(&self, on_progress: &dyn Fn()) -> io::Result<File> {
        let incomplete = Incomplete::begin_over(&self.destination).map_err(io::Error::other)?;
        let mut file = File::create_new(incomplete.join("export.rdb"))?;
        self.check_room(&file)?;

        let tell = |_: &str| on_progress();
        let stopped = self.groups.first().replicated().raft().stop_signal();
        let source = Source::new(Arc::clone(&self.local_end), TIME_LIMIT, &tell).until(stopped);
        let backup = copy(&source, &incomplete).map_err(io::Error::other)?;

        write_keys(&backup.dir, &file, on_progress)?;
        file.rewind()?;
        Ok(file)
    }
}

/// Writes the keys of the backup in `dir` to `file`.
fn write_keys(dir: &Path, file: &File, on_progress: &dyn Fn()) -> io::Result<()> {
    let scratch = Arc::new(Scratch::beside(dir, memory::limit().bytes / MEMORY_DIVISOR));
    let first = Salvage::read(dir).map_err(io::Error::other)?;
    let groups = Replayed::groups_in(first.snapshot.as_ref(), &first.entries, &scratch)
        .map_err(io::Error::other)?;
    drop(first);

    let exported = write_rdb(dir, &groups, &scratch, file, None, |_| on_progress())?;
    if exported.incompatible_servers.newest || exported.incompatible_servers.redis_7_0 {
        log::warn!("some servers cannot load a stream in the RDB file; see `oarlock export --for`");
    }
    if exported.incompatible_servers.all_but_redis_7_4 {
        log::warn!(
            "the RDB file has expiring fields, which only Redis 7.4 and later load; for Valkey, use `oarlock export --for`"
        );
    }
    Ok(())
}
