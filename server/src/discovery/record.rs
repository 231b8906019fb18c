//! Stores a data directory's discovery state ([`DurableState`]) in a file. Also *sets aside* the data of a node that
//! must rejoin as a new member, so that the directory counts as empty again.
//!
//! Setting the data aside moves its files into a subdirectory. The data directory itself is never renamed, because it
//! may be a mount point.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use oarlock_node::StartError;
use oarlock_storage::{DISCOVERY_FILE, DiskPersister, SET_ASIDE_PREFIX};
use serde::{Deserialize, Serialize};

use super::report::{DurableState, NodeIdentity};
use crate::error::Error;

/// The lifecycle state of the store in the directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Store {
    /// No store has served under this record.
    #[default]
    Unused,
    /// A store has run in this directory, and may have voted in Raft elections. If its files are now missing, the node
    /// must not reuse the recorded identity.
    Used,
    /// The store is being set aside.
    Leaving,
}

#[derive(Debug, Serialize, Deserialize)]
struct Content {
    #[serde(rename = "standing")]
    state: DurableState,
    store: Store,
}

/// A directory's discovery record. A lock keeps other processes from using it while this value exists.
pub(super) struct Record {
    dir: PathBuf,
    content: Content,
    /// The open directory, which is locked.
    handle: File,
}

impl Record {
    /// Reads the record of `dir`, or creates one. If the store is marked as leaving, first finishes setting it aside.
    pub(super) fn open(dir: &Path) -> Result<Self, Error> {
        let handle = create_durably(dir).and_then(|()| File::open(dir));
        let handle =
            handle.map_err(|reason| Error::io(format!("cannot use {}", dir.display()), reason))?;
        // Some network file systems cannot lock a directory. The store has a lock of its own.
        if let Err(TryLockError::WouldBlock) = handle.try_lock() {
            return Err(Error::Config(format!(
                "{} is in use by another node; give each node its own --dir",
                dir.display()
            )));
        }

        let mut found = read(&dir.join(DISCOVERY_FILE))?;
        let joining = found.as_ref().and_then(|found| found.state.cluster());
        let leaving = found.take_if(|found| found.store == Store::Leaving);
        if let Some(leaving) = &leaving {
            set_aside(dir, &leaving.state).map_err(|reason| {
                Error::io(format!("cannot set the files in {} aside", dir.display()), reason)
            })?;
        }

        let stored = DiskPersister::read_identity(dir).map_err(StartError::from)?;
        let identity = stored.map(|it| NodeIdentity { cluster: it.cluster_id, node: it.node_id });
        if identity.is_none() {
            DiskPersister::check_is_empty(dir).map_err(StartError::from)?;
        }

        let describes_store = |found: &Content| match identity {
            Some(_) => found.state.identity == identity,
            None => found.store == Store::Unused,
        };
        let record = |content| Self { dir: dir.to_owned(), content, handle };
        if let Some(found) = found.filter(describes_store) {
            return Ok(record(found));
        }

        let was_removed_by_hand = leaving.is_some_and(|it| it.state.was_removed_by_hand);
        let state = DurableState {
            directory: random_id()?,
            accepted: Vec::new(),
            joining,
            identity,
            was_removed_by_hand,
        };
        let record = record(Content { state, store: Store::Unused });
        record.save()?;
        Ok(record)
    }

    pub(super) fn state(&self) -> &DurableState {
        &self.content.state
    }

    /// Applies `change` to the discovery state, and writes it to disk.
    pub(super) fn change(&mut self, change: impl FnOnce(&mut DurableState)) -> Result<(), Error> {
        change(&mut self.content.state);
        self.save()
    }

    /// Notes durably that the next [`open`](Self::open) must set the store aside.
    pub(super) fn mark_leaving(&mut self, was_removed_by_hand: bool) -> Result<(), Error> {
        self.content.state.was_removed_by_hand = was_removed_by_hand;
        self.mark(Store::Leaving)
    }

    /// Durably records the state of the store. An unchanged state is not written, so it needs no free disk space.
    pub(super) fn mark(&mut self, store: Store) -> Result<(), Error> {
        if std::mem::replace(&mut self.content.store, store) == store {
            return Ok(());
        }
        self.save()
    }

    fn save(&self) -> Result<(), Error> {
        let path = self.dir.join(DISCOVERY_FILE);
        let write = || -> io::Result<()> {
            let temporary = path.with_extension("tmp");
            let mut file = File::options()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&temporary)?;
            file.write_all(&serde_json::to_vec(&self.content)?)?;
            file.sync_all()?;
            fs::rename(&temporary, &path)?;
            self.handle.sync_all()
        };
        write().map_err(|reason| Error::io(format!("cannot write {}", path.display()), reason))
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        // Unlock explicitly instead of relying on `close`. A child process that is just being spawned shares the
        // directory's file descriptor until it calls `exec`, and would keep the lock until then. An error is ignored,
        // because closing the descriptor releases the lock eventually.
        _ = self.handle.unlock();
    }
}

/// Creates `dir` and its missing parents, so that they outlast a power cut.
fn create_durably(dir: &Path) -> io::Result<()> {
    let dir = std::path::absolute(dir)?;
    let missing = dir.ancestors().take_while(|ancestor| !ancestor.exists()).count();
    dir.parent().map_or(Ok(()), fs::create_dir_all)?;
    DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
    dir.ancestors().skip(1).take(missing).try_for_each(|parent| File::open(parent)?.sync_all())
}

fn read(path: &Path) -> Result<Option<Content>, Error> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => {
            read.map_err(|reason| Error::io(format!("cannot read {}", path.display()), reason))?
        }
    };
    let content = serde_json::from_slice(&bytes).map_err(|error| {
        let path = path.display();
        Error::Unusable(format!(
            "{path} is damaged: {error}. Remove this one file, and start again"
        ))
    })?;
    Ok(Some(content))
}

/// Gets a random id from the kernel. Other generators could be seeded identically on machines that were cloned from one
/// image.
fn random_id() -> Result<u64, Error> {
    getrandom::u64().map_err(|reason| {
        Error::io("cannot get random bytes from the operating system", io::Error::other(reason))
    })
}

/// Moves the store in `dir` into a subdirectory. After a crash, the next call moves the rest.
fn set_aside(dir: &Path, state: &DurableState) -> io::Result<()> {
    let node = state.identity.map_or(0, |identity| identity.node);
    let aside = dir.join(format!("{SET_ASIDE_PREFIX}node-{node}-{:08x}", state.directory >> 32));
    DirBuilder::new().recursive(true).mode(0o700).create(&aside)?;

    let entries: Vec<_> = fs::read_dir(dir)?.collect::<Result<_, _>>()?;
    for entry in entries {
        let name = entry.file_name();
        let is_aside = name.to_string_lossy().starts_with(SET_ASIDE_PREFIX);
        if !is_aside && name != DISCOVERY_FILE && name != "lost+found" {
            fs::rename(entry.path(), aside.join(name))?;
        }
    }
    File::open(&aside)?.sync_all()?;
    File::open(dir)?.sync_all()?;

    let aside = aside.display();
    log::warn!(
        "the files of node {node} are now in {aside}; delete that once the cluster is healthy"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_record_is_unlocked_although_a_child_process_shares_its_descriptor() {
        let dir = tempfile::tempdir().unwrap();
        let record = Record::open(dir.path()).unwrap();
        let _child_descriptor = record.handle.try_clone().unwrap();
        assert!(Record::open(dir.path()).is_err());

        drop(record);
        Record::open(dir.path()).unwrap();
    }
}
