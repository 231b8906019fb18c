//! A point-in-time view of the whole store, from which Raft's verifier computes the digest that replicas compare.
//!
//! The digest covers everything that a snapshot holds: all records, the feature level, the sessions, the clock, the
//! watches, the settings, the users and the shard state. Replicas that run different builds compare their digests. So
//! the digest of a given state must never change once its feature level has been released. The tests in
//! `kvserver/tests/replay` check that.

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
        // The head and the memtables keep memory alive for as long as this view holds them. So hash them first and at
        // full speed. Only the snapshot files are read with rate limiting.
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
