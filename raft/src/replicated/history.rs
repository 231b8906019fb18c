//! Keeps a state machine's own database from being used with a log that it does not belong to.
//!
//! A *history* is the log of one cluster, from its bootstrap, restore or recovery onwards. Its id is
//! the bootstrap number in the configuration. The cluster id would not do, because equal member
//! lists give equal cluster ids. A database that stores the history id is checked at every start.
//!
//! The state machine learns the id only from applied entries and snapshots. These are committed, so
//! the log of a database's own peer always has the id that the database has stored.
//!
//! A database that stores no id has a weaker protection.
//! A restore or a recovery starts a new history from a copy of an old log. The indexes of the two
//! histories overlap, so the database's applied index cannot show which of them it followed. The
//! new log therefore ends with a *fork marker*: a no-op entry that holds the highest applied index
//! that a database may have at the first start.
//!
//! The marker is in force only while the peer is still in the marker's term. That term has no
//! leader, so no command can have been applied from the new log yet. It is not enough that the marker
//! is the last entry: a peer that joins later may restart when it has copied and applied the log up
//! to exactly there. Builds that do not know the marker see an ordinary no-op.

use oarlock_storage::Recovered;

use crate::configuration::Configuration;
use crate::types::{Entry, EntryId, EntryKind, Index, Term};

/// The start of a fork marker's payload. The index follows, as 8 bytes in little-endian order.
const FORK_MAGIC: &[u8] = b"OARFORK1";

/// The history id in an encoded configuration, if its bootstrap is complete. A configuration that
/// cannot be decoded has none here; the peer itself reports it.
pub(crate) fn history_id_in(configuration: &[u8]) -> Option<u64> {
    Configuration::decode(configuration).ok()?.bootstrap().final_number()
}

/// The history id of a recovered log. `None` if the log records no complete bootstrap.
pub(crate) fn history_id_of(recovered: &Recovered) -> Option<u64> {
    let last = recovered.entries.iter().rfind(|entry| entry.tag == EntryKind::Configuration.tag());
    match last {
        Some(entry) => history_id_in(&entry.data),
        None => history_id_in(&recovered.snapshot.as_ref()?.meta.configuration),
    }
}

/// Returns the fork marker that follows `last`, the first entry of a new cluster. At its first
/// start, the node refuses a database that has applied an entry after `applied_max`.
#[doc(hidden)]
pub fn fork_marker(last: EntryId, applied_max: Index) -> Entry {
    let data = [FORK_MAGIC, &applied_max.to_le_bytes()].concat();
    let id = EntryId::new(last.index + 1, last.term);
    Entry { id, tag: EntryKind::NoOp.tag(), data: data.into() }
}

/// The index in the fork marker, if `entries` end with one that is still in force in `current_term`.
#[doc(hidden)]
pub fn applied_max_at_fork(entries: &[Entry], current_term: Term) -> Option<Index> {
    entries.last().filter(|last| last.id.term == current_term).and_then(index_in_marker)
}

/// Whether `entries` include a fork marker, even one that is no longer in force.
pub(crate) fn has_fork_marker(entries: &[Entry]) -> bool {
    entries.iter().any(|entry| index_in_marker(entry).is_some())
}

fn index_in_marker(entry: &Entry) -> Option<Index> {
    if entry.tag != EntryKind::NoOp.tag() {
        return None;
    }
    let index = entry.data.strip_prefix(FORK_MAGIC)?;
    Some(Index::from_le_bytes(index.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use oarlock_storage::StorageId;

    use super::*;
    use crate::configuration::Bootstrap;
    use crate::types::PeerId;

    #[test]
    fn a_fork_marker_has_the_bytes_of_release_0_5_0() {
        let marker = fork_marker(EntryId::new(9, 3), 0x0105);
        assert_eq!(*marker.data, *b"OARFORK1\x05\x01\0\0\0\0\0\0");
    }

    /// The databases of users have stored this id since release 0.5.0.
    #[test]
    fn the_history_id_is_the_number_of_the_completed_bootstrap() {
        let id_in = |bootstrap| {
            history_id_in(&Configuration::of_voters([PeerId(1)]).with_bootstrap(bootstrap).encode())
        };
        let begun = Bootstrap::begun(StorageId(77));
        assert_eq!([id_in(begun), id_in(begun.done())], [None, Some(77)]);
    }

    #[test]
    fn a_fork_marker_is_ignored_once_the_peer_has_seen_a_later_term() {
        let entries = [fork_marker(EntryId::new(9, 3), 5)];
        assert_eq!(applied_max_at_fork(&entries, 3), Some(5));
        assert_eq!(applied_max_at_fork(&entries, 4), None);
    }
}
