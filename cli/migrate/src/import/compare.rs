//! Reads every imported key back, and compares it with the RDB file and, if the source is running, with the source.
//!
//! A small key is read with `DUMP`. Its value in the cluster and its value in the file are each reduced to a digest
//! that does not depend on the encoding, and the digests are compared. A large key is read back in the same pieces in
//! which it was written.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::RangeInclusive;

use oarlock_cli::progress::clock;
use oarlock_cli::resp::{Command, Reply};
use oarlock_keyspace::key::Kind;
use oarlock_keyspace::rdb_file::{FileError, KeyRecord, Part, RdbReader, Record};

use super::batches::{self, Item};
use super::files::{Files, Reader, is_small};
use super::live::{Comparison, Key, Side};
use super::pieces::{self, Element, ExpiringField, Piece, commands_for};
use super::report::{Report, name_of};
use super::server::SourceSession;
use super::source::Source;
use super::target::{Session, Target};

/// The tolerance for comparing expiry times. The cluster's time is derived from the wall clocks of its nodes, which may
/// differ by this much.
const CLOCK_ERROR_MILLIS: u64 = 2000;

const VALUE_DIFFERS: &str = "it has another value";

pub(super) fn run(files: &Files, target: &Target, report: &Report<'_>) -> anyhow::Result<()> {
    let mut session = target.session();
    let fill = |batches: &mut batches::Batches<'_, Summary>| {
        files.for_each(("comparing", report.progress), |reader, record, number| {
            let Record::Key(record) = record else { return Ok(()) };
            if report.is_refused(number) || report.obstacle(reader, &record)?.is_some() {
                return Ok(());
            }

            if !is_small(&record) {
                let is_same = is_large_same(&mut session, reader, &record, report)?;
                let expiry = session.execute_one(record.db, &[b"PEXPIRETIME", &record.key])?;
                judge(&record, is_same, &expiry, report);
                return Ok(());
            }
            let mut digest = Digest::default();
            reader.visit(&record, |part| {
                digest.add(part);
                Ok::<_, FileError>(())
            })?;
            batches.add(Item { number, load: digest.finish(record.kind()), record })
        })
    };
    batches::run(target, fill, |session, db, batch| compare_small(session, db, &batch, report))
}

fn compare_small(
    session: &mut Session<'_>,
    db: u64,
    batch: &[Item<Summary>],
    report: &Report<'_>,
) -> anyhow::Result<()> {
    let commands_for = |item: &Item<Summary>| {
        [&b"DUMP"[..], b"PEXPIRETIME"].map(|name| Command::new(&[name, &item.record.key]))
    };
    let commands: Vec<_> = batch.iter().flat_map(commands_for).collect();
    for (item, replies) in batch.iter().zip(session.execute(db, &commands)?.as_chunks::<2>().0) {
        let digest = replies[0].bytes().and_then(|payload| {
            let mut digest = Digest::default();
            let kind = RdbReader::visit_payload(payload, |part| digest.add(part)).ok()?;
            Some(digest.finish(kind))
        });
        // A missing key counts as an empty hash, because a hash is deleted when its last field expires.
        let found = digest.unwrap_or_else(|| Digest::default().finish(Some(Kind::Hash)));
        judge(&item.record, item.load.has_become(&found, report), &replies[1], report);
    }
    Ok(())
}

/// Records in `report` whether the key of `record` is the same in the cluster, differs, or has expired. `is_value_same`
/// is the result of comparing its value. `expiry` is the cluster's reply to a `PEXPIRETIME` that was sent after the
/// value was read.
fn judge(record: &KeyRecord, is_value_same: bool, expiry: &Reply, report: &Report<'_>) {
    const NO_KEY: Reply = Reply::Integer(-2);

    let is_due = record.expiry_millis.is_some_and(|at| is_due(at, report))
        || (is_value_same && *expiry == NO_KEY && record.may_have_expiring_fields());
    let is_expiry_same = match (record.expiry_millis, expiry.count()) {
        (Some(ours), Some(theirs)) => ours.abs_diff(theirs) <= CLOCK_ERROR_MILLIS,
        (ours, theirs) => ours == theirs,
    };
    match (is_value_same, is_expiry_same) {
        (true, true) if *expiry != NO_KEY => report.compared(record, None),
        _ if is_due => report.count_expired(),
        _ if *expiry == NO_KEY => report.compared(record, Some("the cluster does not have it")),
        (false, _) => report.compared(record, Some(VALUE_DIFFERS)),
        (true, _) => report.compared(record, Some("it expires at another time")),
    }
}

/// Whether a key or a field with this time may have expired.
fn is_due(unix_millis: u64, report: &Report<'_>) -> bool {
    unix_millis <= report.clock.millis() + CLOCK_ERROR_MILLIS
}

/// The data by which two small values are compared.
struct Summary {
    /// The digest of all parts except the expiring fields.
    digest: u64,
    /// The expiry time of each expiring field, keyed by the hash of its name and value.
    expiring: BTreeMap<u64, u64>,
}

impl Summary {
    /// Whether `found` is the same value, except for fields that have expired since.
    fn has_become(&self, found: &Self, report: &Report<'_>) -> bool {
        let is_kept = |(field, time): (&u64, &u64)| match found.expiring.get(field) {
            Some(found_time) => found_time.abs_diff(*time) <= CLOCK_ERROR_MILLIS,
            None => is_due(*time, report),
        };
        self.digest == found.digest
            && self.expiring.iter().all(is_kept)
            && found.expiring.keys().all(|field| self.expiring.contains_key(field))
    }
}

/// The digest of a value, from its parts.
#[derive(Default)]
struct Digest {
    /// A hash of all parts in order. It is used for lists, where the order matters.
    in_order: DefaultHasher,
    /// The sum of the parts' hashes.
    sum: u64,
    /// The hashes of the stream's most recent consumer group and consumer. The consumers and pending entries that
    /// follow in the RDB file belong to them, so their hashes include these.
    group: u64,
    consumer: u64,
    expiring: BTreeMap<u64, u64>,
}

impl Digest {
    fn add(&mut self, part: Part<'_>) {
        let mut hasher = DefaultHasher::new();
        match part {
            Part::Bytes(bytes) => bytes.hash(&mut hasher),
            Part::Field(field, value) => (field, value).hash(&mut hasher),
            Part::ExpiringField(field, value, unix_millis) => {
                (field, value).hash(&mut hasher);
                self.expiring.insert(hasher.finish(), unix_millis);
                return;
            }
            // Adding 0.0 normalises -0 to 0.
            Part::Scored(member, score) => (member, (score + 0.0).to_bits()).hash(&mut hasher),
            Part::Entry(id, items) => (id.to_string(), items).hash(&mut hasher),
            Part::History { last_id, max_deleted_id, entries_added } => {
                format!("{last_id} {max_deleted_id} {entries_added}").hash(&mut hasher);
            }
            // Redis 6.2 does not count the entries that a group has read.
            Part::Group { name, last_id, .. } => {
                (name, last_id.to_string()).hash(&mut hasher);
                self.group = hasher.finish();
            }
            Part::Consumer { name, seen_millis, active_millis } => {
                (self.group, name, seen_millis, active_millis).hash(&mut hasher);
                self.consumer = hasher.finish();
            }
            Part::Pending { id, delivered_millis, delivery_count } => {
                (self.consumer, id.to_string(), delivered_millis, delivery_count).hash(&mut hasher);
            }
            _ => {}
        }
        self.sum = self.sum.wrapping_add(hasher.finish());
        self.in_order.write_u64(hasher.finish());
    }

    fn finish(self, kind: Option<Kind>) -> Summary {
        let parts_digest = if kind == Some(Kind::List) { self.in_order.finish() } else { self.sum };
        Summary {
            digest: parts_digest ^ kind.map_or(0, |kind| kind as u64),
            expiring: self.expiring,
        }
    }
}

/// The compared properties of a large stream's consumer group.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    name: Vec<u8>,
    last_id: Vec<u8>,
    consumers: u64,
    pending: u64,
}

fn is_large_same(
    session: &mut Session<'_>,
    reader: &mut Reader,
    record: &KeyRecord,
    report: &Report<'_>,
) -> anyhow::Result<bool> {
    let mut is_same = true;
    let mut groups = Vec::new();
    let len = pieces::for_each(reader, record, |piece| {
        match (piece, groups.last_mut()) {
            (Piece::Elements { before, elements }, _) if is_same => {
                let time = clock(report.progress.elapsed());
                report
                    .progress
                    .update(|| format!("comparing {}: {before} elements, {time}", name_of(record)));
                is_same = has_elements(session, record, before, elements)?;
            }
            (Piece::Other(Part::History { last_id, .. }), _) => {
                let info = session.execute_one(record.db, &[b"XINFO", b"STREAM", &record.key])?;
                is_same &= info.field("last-generated-id")
                    == Some(&Reply::Bulk(last_id.to_string().into()));
            }
            (Piece::Other(Part::Group { name, last_id, .. }), _) => {
                let last_id = last_id.to_string().into();
                groups.push(Group { name: name.into(), last_id, consumers: 0, pending: 0 });
            }
            (Piece::Other(Part::Consumer { .. }), Some(group)) => group.consumers += 1,
            (Piece::Other(Part::Pending { .. }), Some(group)) => group.pending += 1,
            _ => {}
        }
        Ok(())
    })?;

    if record.kind() == Some(Kind::Stream) {
        let infos = session.execute_one(record.db, &[b"XINFO", b"GROUPS", &record.key])?;
        let mut found: Vec<_> = infos.items().iter().filter_map(group_of).collect();
        found.sort();
        groups.sort();
        is_same &= found == groups;
    }
    let found_len = session.execute_one(record.db, &[commands_for(record).1, &record.key])?;
    let further = found_len.count().and_then(|found| found.checked_sub(len));
    let expiring = count_expiring_fields(session, reader, record, report)?;
    Ok(is_same && expiring.zip(further).is_some_and(|(counts, further)| counts.contains(&further)))
}

/// Compares the expiring fields of a large hash. Returns `None` if one differs.
///
/// Otherwise returns a lower and an upper bound for the number of expiring fields that the hash had in the cluster just
/// before this call. The exact number is not known, because fields can expire at any moment.
fn count_expiring_fields(
    session: &mut Session<'_>,
    reader: &mut Reader,
    record: &KeyRecord,
    report: &Report<'_>,
) -> anyhow::Result<Option<RangeInclusive<u64>>> {
    let reading = |ExpiringField { name, .. }: &ExpiringField| {
        [
            Command::new(&[b"HGET", &record.key, name]),
            Command::new(&[b"HPEXPIRETIME", &record.key, b"FIELDS", b"1", name]),
        ]
    };
    let mut count = 0;
    let mut found_count = 0;
    let mut are_same = true;
    pieces::for_expiring_fields(reader, record, |fields| {
        let replies =
            session.execute(record.db, &fields.iter().flat_map(reading).collect::<Vec<_>>())?;
        for (field, [value, times]) in fields.iter().zip(replies.as_chunks().0) {
            let time = times.items().first().and_then(Reply::count);
            let is_found = value.bytes() == Some(&field.value)
                && time.is_some_and(|time| time.abs_diff(field.unix_millis) <= CLOCK_ERROR_MILLIS);
            count += 1;
            found_count += u64::from(is_found);
            are_same &= is_found || is_due(field.unix_millis, report);
        }
        Ok(())
    })?;
    Ok(are_same.then_some(found_count..=count))
}

fn group_of(info: &Reply) -> Option<Group> {
    Some(Group {
        name: info.field("name")?.bytes()?.into(),
        last_id: info.field("last-delivered-id")?.bytes()?.into(),
        consumers: info.field("consumers")?.count()?,
        pending: info.field("pending")?.count()?,
    })
}

/// Whether the collection contains `elements`. In a list, they must start at index `before`.
fn has_elements(
    session: &mut Session<'_>,
    record: &KeyRecord,
    before: u64,
    elements: &[Element],
) -> anyhow::Result<bool> {
    let kind = record.kind();
    let ranks = [before, before + elements.len() as u64 - 1].map(|rank| rank.to_string());
    let column = |nth: usize| elements.iter().map(move |element| element[nth].as_slice()).collect();
    let (name, arguments): (&[u8], Vec<&[u8]>) = match kind {
        Some(Kind::List) => (b"LRANGE", ranks.iter().map(String::as_bytes).collect()),
        Some(Kind::Set) => (b"SMISMEMBER", column(0)),
        Some(Kind::Hash) => (b"HMGET", column(0)),
        Some(Kind::SortedSet) => (b"ZMSCORE", column(1)),
        _ => (b"XRANGE", vec![&elements[0][0], &elements[elements.len() - 1][0]]),
    };
    let reply = session.execute_one(record.db, &[&[name, &record.key], &arguments[..]].concat())?;

    let score = |text: &[u8]| str::from_utf8(text).ok()?.parse::<f64>().ok();
    let is_same = |(element, found): (&Element, &Reply)| match kind {
        Some(Kind::List) => found.bytes() == Some(&element[0]),
        Some(Kind::Set) => found.count() == Some(1),
        Some(Kind::Hash) => found.bytes() == Some(&element[1]),
        Some(Kind::SortedSet) => found.bytes().and_then(score) == score(&element[0]),
        _ => {
            let [id, items] = found.items() else { return false };
            let words = [id].into_iter().chain(items.items()).map(Reply::bytes);
            words.eq(element.iter().map(|word| Some(word.as_slice())))
        }
    };
    Ok(reply.items().len() == elements.len() && elements.iter().zip(reply.items()).all(is_same))
}

/// Returns the keys whose values differ between the running `source` and the cluster. A key that has expired at the
/// source, or is about to, is not included.
pub(super) fn with_source(
    source: &Source,
    target: &Target,
    report: &Report<'_>,
) -> anyhow::Result<Vec<Key>> {
    let mut different = Vec::new();
    let mut count = 0;
    for master in source.masters()? {
        let (connection, info) = master.connect()?;
        let mut live = Comparison {
            source: SourceSession(connection),
            cluster: target.session(),
            clock: None,
            different: BTreeSet::new(),
            with_expiring_fields: BTreeSet::new(),
        };
        let is_imported =
            |db: &u64| source.only_db().is_none_or(|only| only == *db) && report.has_database(*db);
        for db in info.databases().into_iter().filter(is_imported) {
            live.all_of(Side::Source, db, &mut |more| {
                count += more;
                report.progress.update(|| {
                    format!(
                        "comparing with the source: {count} keys, {}",
                        clock(report.progress.elapsed())
                    )
                });
                Ok(())
            })?;
        }

        for (db, key) in live.different {
            let left = live.source.execute(db, &[Command::new(&[b"PTTL", &key])])?.swap_remove(0);
            if left == Reply::Integer(-1) || left.count() > Some(CLOCK_ERROR_MILLIS) {
                different.push((db, key));
            }
        }
    }
    Ok(different)
}
