//! The whole store at one moment, as the verifier reads it for a digest.
//!
//! The digest covers what a snapshot holds: the head, with the level, the sessions, the clock, the
//! watches, the settings, the users and the shard state; and every record.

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
        // What holds memory is read first, and without a pause.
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
