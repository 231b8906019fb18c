//! Decodes arbitrary bytes as messages. The result must be an error, or a message that encodes to
//! the same bytes.

use std::fmt::Debug;

use oarlock_rpc_core::codec;
use oarlock_storage::Entry;
use proptest::prelude::*;

use crate::message::*;
use crate::types::{EntryId, PeerId};

/// If `bytes` decode to a message, checks that the message encodes to the same bytes.
fn check<T: Wire + Debug>(bytes: &[u8]) {
    if let Ok(message) = codec::decode::<T>(bytes) {
        let again = codec::encode(&message).expect("a message that was read can be written");
        assert_eq!(again, bytes, "{message:?}");
    }
}

fn check_all(bytes: &[u8]) {
    check::<RequestVoteArgs>(bytes);
    check::<RequestVoteReply>(bytes);
    check::<AppendEntriesReply>(bytes);
    check::<InstallSnapshotArgs>(bytes);
    check::<InstallSnapshotReply>(bytes);
    check::<AppendEntriesArgs>(bytes);
    if let Ok(args) = codec::decode::<AppendEntriesArgs>(bytes) {
        // This must not panic, whatever the indexes and terms are, and even if entries have gaps.
        args.is_well_formed();
    }
}

fn append_entries() -> impl Strategy<Value = AppendEntriesArgs> {
    let entry = (any::<u64>(), 0..5u64, 0..4u8, proptest::collection::vec(any::<u8>(), 0..9));
    (any::<u64>(), any::<u64>(), proptest::collection::vec(entry, 0..4)).prop_map(
        |(term, prev, entries)| AppendEntriesArgs {
            term,
            leader_id: PeerId(1),
            prev_log: EntryId::new(prev, 0),
            leader_commit: prev,
            entries: entries
                .into_iter()
                .map(|(index, term, tag, data)| Entry {
                    id: EntryId::new(index, term),
                    tag,
                    data: data.into(),
                })
                .collect(),
        },
    )
}

proptest! {
    #[test]
    fn decoding_arbitrary_bytes_gives_a_message_or_an_error(
        bytes in proptest::collection::vec(any::<u8>(), 0..120),
    ) {
        check_all(&bytes);
        // Again with a valid schema byte in front, so that decoding gets past it.
        check_all(&[&[1], &bytes[..]].concat());
    }

    #[test]
    fn decoding_a_corrupted_message_gives_a_message_or_an_error(
        args in append_entries(),
        at in any::<prop::sample::Index>(),
        number in any::<u64>(),
        width in 1..=8usize,
        cut in any::<prop::sample::Index>(),
    ) {
        let mut bytes = codec::encode(&args).expect("it is small");
        check_all(&bytes[..cut.index(bytes.len())]);
        // Overwrite a length, an index or a term with an arbitrary number.
        let at = at.index(bytes.len());
        let width = width.min(bytes.len() - at);
        bytes[at..at + width].copy_from_slice(&number.to_le_bytes()[..width]);
        check_all(&bytes);
    }
}
