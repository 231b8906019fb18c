//! A point-in-time view of the whole store, from which Raft's verifier computes the digest that replicas compare.
//!
//! The digest covers what a snapshot holds: every record, and the head with the feature level, the sessions, the clock,
//! the watches, the settings, the users and the shard state. Replicas of different builds compare their digests, so the
//! digest of a state at a released level must never change. `kvserver/tests/replay` pins it.

use std::io;

use oarlock_keyspace::tree::view::TreeView;
use oarlock_raft::{Digester, StateView};

use super::snapshot::Head;

pub(super) struct KvView {
    pub(super) head: Head,
    pub(super) tree: TreeView,
}

impl StateView for KvView {
    fn digest(self: Box<Self>, digester: &mut Digester<'_>) -> io::Result<()> {
        // The head and the memtables pin memory, so they are read first, and without pacing.
        let Self { head, tree } = *self;
        head.write(digester)?;
        drop(head);
        let sections = tree.visit_memtables(|record| digester.add(record));

        sections.visit(|record| {
            if let Some(record) = record {
                digester.add(record);
            }
            digester.pace()
        })
    }
}
