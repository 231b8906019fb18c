//! What a node checks before it binds an address or touches its directory.

use std::path::absolute;

use oarlock_node::StartError;
use oarlock_storage::DiskPersister;

use super::memory::check_memory;
use crate::config::Config;
use crate::error::Error;
use oarlock_backup::bucket::Bucket;
use oarlock_backup::{NO_NODE, restore_command};

pub(super) fn before_start(config: &Config) -> Result<(), Error> {
    check_memory()?;
    refuse_backup(config)?;
    check_backup_dir(config)?;
    check_memory_for_scripts();
    Ok(())
}

/// Fails if the node's directory is a backup, on which no node may be started.
fn refuse_backup(Config { dir, program, .. }: &Config) -> Result<(), Error> {
    let identity = DiskPersister::read_identity(dir).map_err(StartError::from)?;
    if identity.is_some_and(|found| found.node_id == NO_NODE) {
        let command = restore_command(program, dir);
        return Err(Error::Unusable(format!(
            "{} is a backup; to restore it as a data directory, run: {command}",
            dir.display()
        )));
    }
    Ok(())
}

/// Fails if the scheduled backups would be in the node's directory.
fn check_backup_dir(config: &Config) -> Result<(), Error> {
    let on_disk = config.backups.as_ref().filter(|it| !Bucket::is_address(&it.dir));
    let Some(backups) = on_disk else { return Ok(()) };
    let unusable = |reason| Error::io("cannot use --dir or --backup-dir", reason);
    if absolute(&backups.dir)
        .map_err(unusable)?
        .starts_with(absolute(&config.dir).map_err(unusable)?)
    {
        return Err(Error::Config(format!(
            "--backup-dir {} is within --dir, and would be lost with it; name a directory on another disk",
            backups.dir.display()
        )));
    }
    Ok(())
}

/// Warns if the process cannot get the memory that the largest permitted script needs, because such a script would
/// stop the node.
///
/// The check briefly allocates that memory, so it runs before other threads need theirs.
fn check_memory_for_scripts() {
    if let Err(error) = oarlock_lua::check_memory() {
        log::warn!(
            "the largest scripts need {} MiB, which this process cannot get: {error}. Such a script \
             would stop this node; if clients run scripts, raise the limits (ulimit -d, ulimit -v)",
            oarlock_lua::PROCESS_BYTES_MAX >> 20
        );
    }
}
