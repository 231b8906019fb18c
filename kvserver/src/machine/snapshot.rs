//! Encodes the state machine as a snapshot, and decodes it. Equal states that are written as a whole
//! give equal bytes.
//!
//! A snapshot consists of sections, which `oarlock_keyspace::snapshot` describes. Each section begins with a *head*,
//! which holds all state other than the records. This file adds the version, the sessions and the extension to the
//! keyspace's head, which gives this layout:
//!
//! ```text
//! u8   version: 5 at level 1, and 6 from level 2 on
//! u32  only in version 6: the level
//! u32  only in version 6: length, the first release that knows the level
//!      the sessions (`oarlock_sessions::encoding`), with encoded `Answers`
//!      the keyspace's head: clock, totals and watches
//! u32  length, the snapshot extension
//!      the blocks of records, their directory and the trailer
//! ```
//!
//! There are two ways to read a snapshot. [`decode`] is for untrusted bytes. It checks every length, the order of keys
//! and clients, and that no bytes are left over, and it never allocates memory just because a count in the input says
//! so. [`open`] is for a snapshot of this peer or its leader, whose checksums the storage layer has verified. It reads
//! only the head of the last section and no records, so it is as fast for a large state as for a small one.

use std::io::{self, Write};
use std::sync::Arc;

use oarlock_keyspace::encoding::{Input, length};
use oarlock_keyspace::key::{Record, Value};
use oarlock_keyspace::tree::section::{self, Section, SectionWriter};
use oarlock_keyspace::{Keyspace, Level, snapshot};
use oarlock_raft::{Snapshot, SnapshotFile, memory};
use oarlock_sessions::encoding;
use oarlock_sessions::table::{Limits, SessionTable, Sessions};

use super::kept_answers::KeptAnswers;
use super::version_4;

/// The format version of feature level 1, which does not store the level.
const VERSION_WITHOUT_LEVEL: u8 = 5;

/// The snapshot format version of feature level 2 and above. It begins with the level and the name of the first release
/// that supports the level. An older build can read those two fields even if it cannot read the rest, so its error can
/// name the required release.
const VERSION: u8 = 6;

/// The longest name of a release.
const RELEASE_BYTES_MAX: usize = 64;

/// Limits the memory for building a section's index while the section is written: at most the process's memory limit
/// divided by this number. It applies only up to feature level 2, whose format has no blocks.
const MEMORY_PER_INDEX_BYTE: u64 = 256;

/// The content of a snapshot.
pub(super) struct State {
    pub(super) sessions: SessionTable<KeptAnswers>,
    pub(super) keyspace: Keyspace,
    /// The encoded state of a machine that wraps the store, such as a group of a sharded store.
    pub(super) extension: Vec<u8>,
}

/// The head of a section: all of a state except its records.
#[derive(Debug)]
pub(super) struct Head {
    level: Level,
    /// The version and the level, already encoded.
    before_sessions: Vec<u8>,
    horizon: u64,
    sessions: Sessions<KeptAnswers>,
    /// The keyspace's head and the extension, already encoded.
    behind_sessions: Vec<u8>,
}

impl Head {
    pub(super) fn new(
        sessions: &SessionTable<KeptAnswers>,
        keyspace: &Keyspace,
        extension: &[u8],
    ) -> Self {
        let mut behind_sessions = Vec::new();
        keyspace.write_head(&mut behind_sessions);
        behind_sessions.extend(length(extension.len()));
        behind_sessions.extend(extension);
        Self {
            level: keyspace.level(),
            before_sessions: encode_level(keyspace.level()),
            horizon: sessions.horizon(),
            sessions: sessions.sessions().clone(),
            behind_sessions,
        }
    }

    /// Writes the head, and returns its length.
    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<usize> {
        out.write_all(&self.before_sessions)?;
        let sessions_len = encoding::write(out, self.horizon, &self.sessions)?;
        out.write_all(&self.behind_sessions)?;
        Ok(self.before_sessions.len() + sessions_len + self.behind_sessions.len())
    }

    /// Writes a section with this head and with `records`, which are in order.
    pub(super) fn write_section<'a>(
        &self,
        out: &mut dyn Write,
        cleared_spaces: u64,
        records: impl Iterator<Item = Record<'a>> + Clone,
    ) -> io::Result<()> {
        let head_len = self.write(out)?;
        if !self.level.rules().writes_blocks {
            let index_bytes_max = (memory::limit().bytes / MEMORY_PER_INDEX_BYTE) as usize;
            return section::write(out, head_len, cleared_spaces, records, index_bytes_max);
        }

        let mut writer = SectionWriter::after_head(head_len);
        for record in records {
            writer.push(out, record)?;
        }
        writer.finish(out, cleared_spaces)
    }

    /// A snapshot of one section, in memory.
    fn to_snapshot<'a>(&self, records: impl Iterator<Item = Record<'a>> + Clone) -> Vec<u8> {
        let mut out = Vec::new();
        self.write_section(&mut out, 0, records).expect("a write to memory does not fail");
        out
    }
}

/// The whole state as a snapshot of one section.
pub(super) fn encode(
    sessions: &SessionTable<KeptAnswers>,
    keyspace: &Keyspace,
    extension: &[u8],
) -> Vec<u8> {
    Head::new(sessions, keyspace, extension).to_snapshot(keyspace.records())
}

/// The state in a snapshot that storage has verified. An error says what is wrong with it.
pub(super) fn open(content: &Snapshot, limits: Limits) -> Result<State, String> {
    read_state(sections_of(content, limits)?, limits)
}

/// Decodes and fully validates a snapshot that may contain arbitrary bytes. An error describes the defect.
pub(super) fn decode(content: &Snapshot, limits: Limits) -> Result<State, String> {
    let sections = sections_of(content, limits)?;
    for (nth, section) in sections.iter().flatten().enumerate() {
        // Only the last head is used, but a malformed earlier head still indicates corruption.
        read_state(vec![vec![section.clone()]], limits)?;
        section.check(nth == 0)?;
    }

    let state = read_state(sections, limits)?;
    state.keyspace.check_totals()?;
    Ok(state)
}

/// The sections of each file, oldest first.
fn sections_of(content: &Snapshot, limits: Limits) -> Result<Vec<Vec<Section>>, String> {
    let mut first = Input(&content.files()[0]);
    match Input(first.0).array("the version")? {
        [VERSION_WITHOUT_LEVEL | VERSION] => {
            read_level(&mut first)?;
            snapshot::sections_of(content)
        }
        [version_4::VERSION] => Ok(vec![vec![migrate(content, limits)?]]),
        [other] => Err(format!("snapshot version {other}, but this build reads 4 to 6")),
    }
}

/// Converts a snapshot of version 4 to one section, which stays in memory until the next snapshot.
fn migrate(content: &Snapshot, limits: Limits) -> Result<Section, String> {
    let (sessions, pairs) = version_4::read(content, limits)?;
    let records = pairs.iter().map(|&(key, bytes)| Record {
        key,
        value: bytes.map(|bytes| Value { bytes, ..Value::default() }),
    });

    let head = Head::new(&sessions, &Keyspace::with_totals_of(records.clone()), &[]);
    let file = SnapshotFile::new(content.meta.last_included, Arc::new(head.to_snapshot(records)));
    Ok(Section::of_whole(&file))
}

/// Builds the state from the sections of a snapshot. The records come from all sections. Everything else, such as the
/// sessions and the clock, comes from the head of the last section.
fn read_state(sections: Vec<Vec<Section>>, limits: Limits) -> Result<State, String> {
    let last = sections.iter().flatten().last().ok_or("there is no section")?.clone();
    let mut head = Input(last.head());
    let level = read_level(&mut head)?;
    let sessions = encoding::read(&mut head, limits)?;

    let behind_sessions = head.0;
    let keyspace = Keyspace::open(level, sections, &mut head)?;
    let extension = head.bytes("the extension", usize::MAX)?.to_vec();

    // Validate by re-encoding the head. That detects numbers that are out of range or out of order, and trailing bytes.
    let again = Head::new(&sessions, &keyspace, &extension);
    if !last.head().starts_with(&again.before_sessions) || again.behind_sessions != behind_sessions
    {
        return Err(format!("the head of a section of level {level} is malformed"));
    }
    Ok(State { sessions, keyspace, extension })
}

/// The first bytes of a section of `level`.
fn encode_level(level: Level) -> Vec<u8> {
    let version = level.rules().state_version;
    let mut bytes = vec![version];
    if version != VERSION_WITHOUT_LEVEL {
        let release = level.first_release().expect("a state has a level that this build knows");
        bytes.extend(level.number().to_le_bytes());
        bytes.extend(length(release.len()));
        bytes.extend(release.as_bytes());
    }
    bytes
}

/// Reads what [`encode_level`] wrote. Fails if this build does not know the level.
fn read_level(head: &mut Input<'_>) -> Result<Level, String> {
    match head.array("the version")? {
        [VERSION_WITHOUT_LEVEL] => Ok(Level::ONE),
        [VERSION] => {
            let level = Level::new(head.u32("the level")?);
            let release = head.bytes("the release", RELEASE_BYTES_MAX)?;
            level.check_known(release).map_err(|unknown| unknown.to_string())?;
            Ok(level)
        }
        [other] => Err(format!("a section of version {other} is malformed")),
    }
}

#[cfg(test)]
mod tests;
