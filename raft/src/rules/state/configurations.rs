//! The configuration in force at each index of the log.
//!
//! The latest configuration in the log is in force, committed or not. If its entry is truncated,
//! the previous configuration is in force again (section 6).

use oarlock_rpc_core::codec::CodecError;

use crate::configuration::Configuration;
use crate::mistake;
use crate::types::{Entry, EntryId, EntryKind, Index, PeerId};

/// The configuration at every index from the log's base on.
///
/// Invariant: `in_log` has an item for each entry of kind `Configuration` in the log, and no other,
/// in order.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "simulation", derive(Hash))]
pub(crate) struct Configurations {
    /// In force at the log's base.
    base: Configuration,
    /// Whether `base` comes from a snapshot. If not, it is only this peer's start-up option.
    base_is_stored: bool,
    in_log: Vec<(Index, Configuration)>,
}

impl Configurations {
    /// Starts with the configuration of the snapshot, or with `initial` if there is no snapshot.
    pub(crate) fn new(snapshot: Option<Configuration>, initial: Configuration) -> Self {
        let base_is_stored = snapshot.is_some();
        Self { base: snapshot.unwrap_or(initial), base_is_stored, in_log: Vec::new() }
    }

    /// The configuration in force.
    pub(crate) fn latest(&self) -> &Configuration {
        self.in_log.last().map_or(&self.base, |(_, configuration)| configuration)
    }

    /// The index of the configuration in force; 0 if it is the one at the base, which is committed.
    pub(crate) fn latest_index(&self) -> Index {
        self.in_log.last().map_or(0, |(index, _)| *index)
    }

    /// Whether the configuration in force is in the log or in a snapshot. If not, a restart with
    /// other options could change it.
    pub(crate) fn is_stored(&self) -> bool {
        self.base_is_stored || !self.in_log.is_empty()
    }

    /// The configuration in force at `index`, which must not be below the log's base.
    pub(crate) fn at(&self, index: Index) -> &Configuration {
        if mistake!(SnapshotsLatestConfiguration) {
            return self.latest();
        }
        let before = self.in_log.partition_point(|(at, _)| *at <= index);
        before.checked_sub(1).map_or(&self.base, |last| &self.in_log[last].1)
    }

    /// Whether `peer` votes in any configuration in force at `index` or later.
    pub(crate) fn is_voter_since(&self, index: Index, peer: PeerId) -> bool {
        let later = self.in_log.iter().filter(|(at, _)| *at > index);
        self.at(index).is_voter(peer) || later.map(|(_, c)| c).any(|c| c.is_voter(peer))
    }

    /// Notes an appended entry. Returns whether the configuration in force has changed.
    pub(crate) fn appended(&mut self, entry: &Entry) -> Result<bool, CodecError> {
        if EntryKind::from_tag(entry.tag) != Some(EntryKind::Configuration) {
            return Ok(false);
        }
        let EntryId { index, .. } = entry.id;
        assert!(index > self.latest_index(), "configuration {} appended again", entry.id);
        self.in_log.push((index, Configuration::decode(&entry.data)?));
        Ok(true)
    }

    /// Notes a truncation from `index` on. Returns whether the configuration in force has changed.
    pub(crate) fn truncated_from(&mut self, index: Index) -> bool {
        let kept = self.in_log.partition_point(|(at, _)| *at < index);
        let changed = kept < self.in_log.len();
        let superseded = self.latest().clone();
        self.in_log.truncate(kept);
        if changed && mistake!(KeepsTruncatedConfiguration) {
            self.in_log.push((index - 1, superseded));
        }
        changed
    }

    /// Notes that this peer's own snapshot has moved the log's base up to `index`.
    pub(crate) fn compacted(&mut self, index: Index) {
        self.base = self.at(index).clone();
        self.base_is_stored = true;
        self.in_log.retain(|(at, _)| *at > index);
    }

    /// Notes that a leader's snapshot, with the configuration `base`, has moved the log's base up
    /// to `index`. `log_kept` says whether the entries after `index` remain.
    pub(crate) fn installed(&mut self, index: Index, base: Configuration, log_kept: bool) {
        self.base = base;
        self.base_is_stored = true;
        self.in_log.retain(|(at, _)| log_kept && *at > index);
    }
}

#[cfg(test)]
mod tests;
