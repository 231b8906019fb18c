//! Copies the source's snapshot to the cluster, and copies individual stale keys again.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use anyhow::{bail, ensure};
use oarlock_cli::resp::{Command, Connection};
use oarlock_keyspace::rdb_file::RdbWriter;

use crate::import::files::Files;
use crate::import::live::Key;
use crate::import::report::Report;
use crate::import::server::{Info, SourceLost, copy_key, line_after, refusal};
use crate::import::target::{Session, Target};
use crate::import::{libraries, transfer};

pub(super) struct Copier<'a> {
    pub(super) target: &'a Target,
    pub(super) report: &'a Report<'a>,
    /// The file with the snapshot, and later with the keys of one [`Recopy`].
    pub(super) path: PathBuf,
    pub(super) only_db: Option<u64>,
    pub(super) value_bytes_max: usize,
}

/// Keys of one database, as they were when the source's stream had this `offset`.
pub(super) struct Recopy {
    pub(super) keys: Vec<Key>,
    pub(super) offset: u64,
}

impl Copier<'_> {
    pub(super) fn read(&self) -> anyhow::Result<Files> {
        Files::check(
            vec![self.path.clone()],
            self.only_db,
            self.value_bytes_max,
            self.report.progress,
        )
    }

    /// Writes `files` to the cluster. Fails if a key is left out, because later commands of the stream could then
    /// create an incomplete version of it.
    pub(super) fn write(
        &self,
        files: &Files,
        on_progress: impl Fn(u64) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        libraries::load(files, self.target, true, self.report)?;
        transfer::run(files, self.target, 0, on_progress, self.report)?;
        ensure!(
            self.report.counts().left_out_keys == 0,
            "--follow cannot skip keys; change or delete those at the source, and run the same command again"
        );
        Ok(())
    }

    /// Dumps `keys` to the file, and then asks for the source's replication offset.
    ///
    /// The commands are sent as a pipeline and not as a transaction, because Redis 7.0 refuses transactions when it is
    /// out of memory. A server executes a short pipeline without interruption anyway. In a long pipeline, a client may
    /// write a key after its dump and before the offset is read. The next comparison then finds that the key differs.
    pub(super) fn fetch(
        &self,
        source: &mut Connection,
        is_valkey: bool,
        keys: Vec<Key>,
    ) -> anyhow::Result<Recopy> {
        let mut commands = vec![Command::from_text(&format!("SELECT {}", keys[0].0))];
        commands.extend(keys.iter().flat_map(|(_, key)| {
            [&b"PEXPIRETIME"[..], b"DUMP"].map(|name| Command::new(&[name, key]))
        }));
        commands.push(Command::from_text("INFO replication"));
        source.send(&commands).map_err(SourceLost::from)?;
        line_after(source, "+").map_err(SourceLost::from)?.map_err(|error| refusal(&error))?;

        let file = File::create(&self.path)?;
        let mut writer = RdbWriter::begin(&file, is_valkey)?;
        for (db, key) in &keys {
            match copy_key(source, (*db, key), 0, &mut writer)
                .map_err(anyhow::Error::downcast::<io::Error>)
            {
                Ok(()) => {}
                Err(Ok(error)) if error.kind() == io::ErrorKind::StorageFull => {
                    bail!("cannot write {}: {error}", self.path.display())
                }
                Err(Ok(error)) => bail!(SourceLost::from(error)),
                Err(Err(error)) => return Err(error),
            }
        }
        writer.finish()?;

        let info = source.reply().map_err(SourceLost::from)?;
        if let Some(error) = info.error() {
            return Err(refusal(error));
        }
        Ok(Recopy { keys, offset: Info::from_reply(&info).offset()? })
    }

    /// Replaces the keys of `recopy` in the cluster. The stream must have been applied exactly up to the offset of
    /// `recopy`.
    pub(super) fn install(&self, session: &mut Session<'_>, recopy: &Recopy) -> anyhow::Result<()> {
        let deletions: Vec<_> =
            recopy.keys.iter().map(|(_, key)| Command::new(&[b"DEL", key])).collect();
        session.execute(recopy.keys[0].0, &deletions)?;
        self.write(&self.read()?, |_| Ok(()))
    }
}
