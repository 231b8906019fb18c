//! Estimates whether the keys of an import fit within the cluster's `maxmemory`.
//!
//! Only the bytes of keys and values are counted. That is exact for strings, and a lower bound for collections.

use anyhow::{Context as _, ensure};
use oarlock_cli::output::remark;
use oarlock_keyspace::key::Kind;
use oarlock_keyspace::rdb_file::{FileError, KeyRecord, Part};
use oarlock_keyspace::{SLOTS, key_slot};

use super::files::Reader;
use super::report::Report;
use super::target::Target;

/// The safety factor by which the size of collections is multiplied. A sorted set of short elements takes about this
/// many times the raw size of its elements.
const COLLECTION_FACTOR: u64 = 3;

pub(super) struct SizeEstimate {
    /// The bytes of keys and values in each slot.
    slot_bytes: Vec<u64>,
    /// How many of all those bytes are of collections.
    collection_bytes: u64,
}

impl SizeEstimate {
    pub(super) fn new() -> Self {
        Self { slot_bytes: vec![0; SLOTS.into()], collection_bytes: 0 }
    }

    pub(super) fn add(&mut self, reader: &mut Reader, record: &KeyRecord) -> Result<(), FileError> {
        let mut bytes = record.key.len() as u64;
        let count = |part: Part<'_>| {
            bytes += len_of(part) as u64;
            Ok::<_, FileError>(())
        };
        reader.visit(record, count)?;

        self.slot_bytes[usize::from(key_slot(&record.key))] += bytes;
        if record.kind() != Some(Kind::String) {
            self.collection_bytes += bytes;
        }
        Ok(())
    }

    /// Fails if the keys do not fit into the `target`. With `may_replace`, the target's existing keys do not count,
    /// because the import may overwrite them.
    pub(super) fn check(
        &self,
        target: &Target,
        may_replace: bool,
        report: &Report<'_>,
    ) -> anyhow::Result<()> {
        let Some(info) = target.memory_info()? else {
            report.print("note: maxmemory is not checked, because this user lacks +info");
            return Ok(());
        };
        let number = |name: &str| {
            let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
            value.and_then(|value| value.parse::<u64>().ok()).unwrap_or(0)
        };
        let maxmemory = number("maxmemory");
        if maxmemory == 0 {
            return Ok(());
        }

        let total: u64 = self.slot_bytes.iter().sum();
        let alone = self.maxmemory_needed(target)?.max(total);
        let together = alone + number("used_memory");
        let with_margin = together + (COLLECTION_FACTOR - 1) * self.collection_bytes;
        if with_margin <= maxmemory {
            return Ok(());
        }

        let shares = if alone > total { ", of which each group has only its share" } else { "" };
        let shortage = format!(
            "the keys take at least {total} bytes, and the cluster's maxmemory is {maxmemory}{shares}"
        );
        let fix = format!("raise it above {with_margin} with CONFIG SET maxmemory");
        let least = if may_replace { alone } else { together };
        ensure!(least <= maxmemory, "{shortage}; {fix}");
        report.print(format_args!("note: {shortage}. They may not fit; to be safe, {fix}"));
        Ok(())
    }

    /// The lowest `maxmemory` whose share for each group holds that group's keys.
    fn maxmemory_needed(&self, target: &Target) -> anyhow::Result<u64> {
        let groups = target.groups().context("cannot check maxmemory")?;
        let needed = groups.groups.iter().filter_map(|group| {
            let slots = group.slots.iter().flat_map(|slots| slots.start..slots.end);
            let bytes: u64 = slots.clone().map(|slot| self.slot_bytes[usize::from(slot)]).sum();
            bytes.saturating_mul(SLOTS.into()).checked_div(slots.count() as u64)
        });
        Ok(needed.max().unwrap_or(0))
    }
}

/// Fails if the import could make the `target` evict keys, whether existing or imported.
pub(super) fn refuse_eviction(target: &Target) -> anyhow::Result<()> {
    let Some(info) = target.memory_info()? else {
        remark("note: maxmemory-policy is not checked, because this user lacks +info");
        return Ok(());
    };
    let policy = info.lines().find_map(|line| line.strip_prefix("maxmemory_policy:"));
    if let Some(policy) = policy.filter(|it| *it != "noeviction") {
        ensure!(
            info.lines().any(|line| line == "maxmemory:0"),
            "the cluster may evict keys during the import, by its policy {policy}. Run CONFIG SET \
             maxmemory-policy noeviction, and set the policy again afterwards"
        );
    }
    Ok(())
}

fn len_of(part: Part<'_>) -> usize {
    match part {
        Part::Bytes(bytes) => bytes.len(),
        Part::Field(field, value) => field.len() + value.len(),
        // An expiring field also has an entry in each of two indexes of expiry times. Each entry holds the field's name
        // and its expiry time.
        Part::ExpiringField(field, value, time) => {
            3 * field.len() + value.len() + 2 * size_of_val(&time)
        }
        Part::Scored(member, score) => member.len() + size_of_val(&score),
        Part::Entry(_, items) => items.iter().map(|item| item.len()).sum(),
        _ => 0,
    }
}
