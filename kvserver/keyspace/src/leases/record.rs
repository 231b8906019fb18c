//! The records of leases.
//!
//! ```text
//! position:  6 bits 18, 14 bits slot, 44 bits of the number
//! key:       u8 database, u64 number, big-endian
//! value:     u8   3, and the 8 bytes of a mark: only in the first record, and only after a reset
//!            u8   the origin
//!            var  0, or 1 + the milliseconds that the key had to live
//!            var  a length, and the key
//!            for each element: var a length, and the element
//! deadline:  when the elements return
//! ```
//!
//! A pop of many elements writes several records with consecutive numbers. The numbers come from the counter that also
//! gives collections their ids. A slot migration carries that counter over to the new group, so the numbers within a
//! slot keep ascending.

use std::iter;

use crate::collection::ResetMark;
use crate::encoding::{put_varint, take_varint};
use crate::key::{Key, LEASES, slot_begin};
use crate::operation::Receipt;

/// Elements are added to a record as long as their total size stays within this many bytes.
const ELEMENTS_BYTES_MAX: usize = 4096;

/// The bits of a record's number that are part of its position.
const NUMBER_MASK: u64 = (1 << 44) - 1;

/// The first byte of a value that contains a `ResetMark`. Any other value begins with its `Origin`, which never has
/// this number.
const MARK_TAG: u8 = 3;

/// Whether the current command must record a lease, or has recorded one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LeaseRecording {
    #[default]
    Off,
    /// The command must record a lease if it pops.
    Wanted,
    Done(Receipt),
}

/// Where the elements of a lease came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    ListHead = 0,
    ListTail = 1,
    /// Each element is a score and a member, as in the set's tree.
    SortedSet = 2,
}

impl Origin {
    const ALL: [Self; 3] = [Self::ListHead, Self::ListTail, Self::SortedSet];
}

/// The beginning of a record's value: where its elements return to.
#[derive(Clone, Copy, Debug)]
pub(super) struct Source<'a> {
    pub(super) key: &'a [u8],
    pub(super) origin: Origin,
    /// The key's remaining time to live at the time of the pop. If the key's expiry was given as a Unix time, this is
    /// its encoded absolute deadline instead.
    pub(super) millis_to_live: Option<u64>,
}

impl<'a> Source<'a> {
    /// The values of the records for `elements`.
    pub(super) fn encode(self, elements: impl Iterator<Item = impl AsRef<[u8]>>) -> Vec<Vec<u8>> {
        let mut head = vec![self.origin as u8];
        put_varint(&mut head, self.millis_to_live.map_or(0, |millis| millis.saturating_add(1)));
        put_item(&mut head, self.key);

        // Each record repeats the key, so a long key gets longer records.
        let len_max = head.len() + ELEMENTS_BYTES_MAX.max(head.len());
        let mut values: Vec<Vec<u8>> = Vec::new();
        for element in elements {
            let element = element.as_ref();
            let open = values.pop_if(|value| value.len() + element.len() < len_max);
            let mut value = open.unwrap_or_else(|| head.clone());
            put_item(&mut value, element);
            values.push(value);
        }
        values
    }

    /// The source and the elements in a record's value, in the order in which they were taken.
    pub(super) fn decode(value: &'a [u8]) -> (Self, Vec<&'a [u8]>) {
        let (_, mut value) = split_mark(value);
        let origin = Origin::ALL[take_varint(&mut value) as usize];
        let millis_to_live = take_varint(&mut value).checked_sub(1);
        let key = take_item(&mut value);

        let elements = iter::from_fn(|| (!value.is_empty()).then(|| take_item(&mut value)));
        (Self { key, origin, millis_to_live }, elements.collect())
    }
}

/// The mark in a record's value, and the rest of that value.
pub(super) fn split_mark(value: &[u8]) -> (Option<ResetMark>, &[u8]) {
    match value.strip_prefix(&[MARK_TAG]).and_then(<[u8]>::split_first_chunk) {
        Some((mark, rest)) => (Some(ResetMark(*mark)), rest),
        None => (None, value),
    }
}

/// A record's value with `mark`, in the place of any earlier one.
pub(super) fn with_mark(value: &[u8], mark: ResetMark) -> Vec<u8> {
    let (_, rest) = split_mark(value);
    [&[MARK_TAG][..], &mark.0, rest].concat()
}

fn put_item(out: &mut Vec<u8>, item: &[u8]) {
    put_varint(out, item.len() as u64);
    out.extend_from_slice(item);
}

fn take_item<'a>(value: &mut &'a [u8]) -> &'a [u8] {
    let len = take_varint(value) as usize;
    value.split_off(..len).expect("values are as they were written")
}

/// The keys of the records that `receipt` stands for.
pub(super) fn keys_of(receipt: Receipt) -> impl Iterator<Item = Key> {
    let numbers = (receipt.first..=u64::MAX).take(receipt.records() as usize);
    numbers.map(move |number| {
        let position = slot_begin(LEASES, receipt.slot()) | (number & NUMBER_MASK);
        let mut bytes = [receipt.db; 9];
        bytes[1..].copy_from_slice(&number.to_be_bytes());
        Key::at(position, (&bytes).into())
    })
}

/// The database of the record that has `key`.
pub(super) fn database_of(key: &[u8]) -> u8 {
    key[0]
}
