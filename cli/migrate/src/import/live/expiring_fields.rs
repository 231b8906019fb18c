//! Compares hashes with expiring fields one field at a time, including the expiry times.
//!
//! Their lengths cannot be compared, because a field expires at a slightly different moment on each side.

use std::collections::BTreeSet;

use oarlock_cli::resp::Reply;

use super::{Comparison, Side, command, text_of};
use crate::import::time::UnixClock;

/// The number of hashes whose `HSCAN`s are sent in one pipeline. It is limited because `HSCAN` returns a small hash
/// completely, whatever its `COUNT` is.
const HASHES_MAX: usize = 100;

/// Whether these replies to `TYPE`, from the source and the cluster, could describe the same hash. One side may lack
/// the key, because the hash's last field has expired there.
pub(super) fn may_be_one_hash(kinds: [&Reply; 2]) -> bool {
    let count =
        |name| kinds.iter().filter(|kind| matches!(kind, Reply::Status(it) if it == name)).count();
    count("hash") > 0 && count("hash") + count("none") == kinds.len()
}

impl Comparison<'_> {
    /// Whether the source's database `db` has expiring hash fields, or had them at an earlier call. Redis and Valkey
    /// report their count in `INFO keyspace`, under different names.
    pub(super) fn has_expiring_fields(&mut self, db: u64) -> anyhow::Result<bool> {
        let info = self.source.info("keyspace")?;
        let line = info.get(&format!("db{db}")).unwrap_or_default();
        let mut counts = line.split(',').filter_map(|count| count.split_once('='));
        let has_some = counts.any(|(name, count)| {
            matches!(name, "subexpiry" | "keys_with_volatile_items") && count != "0"
        });
        self.with_expiring_fields.extend(has_some.then_some(db));
        Ok(self.with_expiring_fields.contains(&db))
    }

    pub(super) fn differing_hashes<'k>(
        &mut self,
        db: u64,
        keys: &[&'k [u8]],
        page_len_max: u64,
    ) -> anyhow::Result<BTreeSet<&'k [u8]>> {
        let mut different = BTreeSet::new();
        for side in [Side::Source, Side::Cluster] {
            for keys in keys.chunks(HASHES_MAX) {
                let mut open: Vec<_> = keys.iter().map(|key| (*key, "0".to_owned())).collect();
                while !open.is_empty() {
                    different.extend(self.next_fields(side, db, &mut open, page_len_max)?);
                    open.retain(|(key, cursor)| cursor != "0" && !different.contains(key));
                }
            }
        }
        Ok(different)
    }

    /// Reads the next page of fields of each hash in `open` from one `side`, and compares those fields on both sides.
    /// `open` holds the key and the `HSCAN` cursor of each hash, and the cursors are advanced. Returns the hashes that
    /// differ.
    fn next_fields<'k>(
        &mut self,
        side: Side,
        db: u64,
        open: &mut [(&'k [u8], String)],
        page_len_max: u64,
    ) -> anyhow::Result<Vec<&'k [u8]>> {
        let count = page_len_max.div_ceil(open.len() as u64);
        let scans = open.iter().map(|(key, cursor)| {
            command("HSCAN", &[key], &format!("{cursor} COUNT {count} NOVALUES"))
        });
        let scans: Vec<_> = scans.collect();
        let pages = match side {
            Side::Source => self.source.execute(db, &scans)?,
            Side::Cluster => self.ask_cluster(db, &scans)?,
        };

        let mut different = Vec::new();
        let mut asked = Vec::new();
        let mut reads = Vec::new();
        for ((key, cursor), page) in open.iter_mut().zip(&pages) {
            let [next, fields] = page.items() else {
                different.push(*key);
                continue;
            };
            text_of(next).clone_into(cursor);
            let fields: Vec<_> = fields.items().iter().filter_map(Reply::bytes).collect();
            if !fields.is_empty() {
                let count = fields.len().to_string();
                reads.push(command("HMGET", &[&[*key], &fields[..]].concat(), ""));
                reads.push(command(
                    "HPEXPIRETIME",
                    &[&[*key, b"FIELDS", count.as_bytes()], &fields[..]].concat(),
                    "",
                ));
                asked.push((*key, fields.len()));
            }
        }

        let clock = self.clock.unwrap_or_else(UnixClock::from_system_time);
        let replies = self.ask_both(db, reads.into_iter())?;
        for ((key, count), [values, times]) in asked.into_iter().zip(replies.as_chunks().0) {
            let is_same = |nth: usize| {
                let [Some(theirs), Some(ours)] =
                    times.each_ref().map(|it| it.items().get(nth).cloned())
                else {
                    return false;
                };
                let is_value_same = values[0].items().get(nth) == values[1].items().get(nth);
                clock
                    .compare_expiries(&[theirs, ours])
                    .is_none_or(|is_time_same| is_time_same && is_value_same)
            };
            different.extend((!(0..count).all(is_same)).then_some(key));
        }
        Ok(different)
    }
}
