//! Writes the keys of the files to the cluster, and keeps the bookmark up to date.
//!
//! A small key is one `RESTORE … REPLACE` with an absolute expiry time, which is safe to retry after any failure. Large
//! keys are written one at a time.

use std::time::{Duration, Instant};

use oarlock_cli::resp::Command;
use oarlock_keyspace::rdb_file::{KeyRecord, Record};

use super::batches::{self, Item};
use super::files::{Files, Reader, is_small};
use super::large::{LargeKey, Refused};
use super::report::{Report, name_of};
use super::target::{Session, Target};

const SAVE_INTERVAL: Duration = Duration::from_millis(500);

/// Writes the keys, starting at number `first`, and periodically calls `save` with the number that are done.
///
/// Keys that must be left out are reported even if they come before `first`.
pub(super) fn run(
    files: &Files,
    target: &Target,
    first: u64,
    save: impl Fn(u64) -> anyhow::Result<()>,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    let mut session = target.session();
    let mut saved_at = Instant::now();

    let fill = |batches: &mut batches::Batches<'_, Command>| {
        files.for_each(("importing", report.progress), |reader, record, number| {
            let Some(record) = takable(reader, record, report)? else { return Ok(()) };
            if number < first {
                return Ok(());
            }
            if saved_at.elapsed() >= SAVE_INTERVAL {
                save(batches.first_open().unwrap_or(number))?;
                saved_at = Instant::now();
            }

            if !is_small(&record) {
                // Send the partial batch first, because the bookmark cannot advance past it.
                batches.flush()?;
                return write_large(&mut session, reader, (number, &record), report);
            }
            if report.clock.has_expired(&record) {
                return Ok(());
            }
            let expiry = record.expiry_millis.unwrap_or(0).to_string();
            let payload = reader.payload(&record)?;
            let words: [&[u8]; 6] =
                [b"RESTORE", &record.key, expiry.as_bytes(), &payload, b"REPLACE", b"ABSTTL"];
            let load = Command::new(&words);
            batches.add(Item { number, record, load })
        })
    };
    batches::run(target, fill, |session, db, batch| restore(session, db, batch, report))
}

/// Returns the key in `record` if the cluster can store it. Otherwise reports that the key is left out or has expired,
/// and returns `None`. Also returns `None` for a record that is not a key, and reports any data in it that is not
/// imported.
pub(super) fn takable(
    reader: &mut Reader,
    record: Record,
    report: &Report<'_>,
) -> anyhow::Result<Option<KeyRecord>> {
    match record {
        Record::Key(record) => match report.obstacle(reader, &record)? {
            Some(why) if !report.clock.has_expired(&record) => report.leave_out(&record, why),
            Some(_) => report.count_expired(),
            None => {
                if record.has_producer_ids {
                    report.note(format_args!(
                        "{}: the message IDs that XADD IDMP uses for deduplication are not imported",
                        name_of(&record)
                    ));
                }
                return Ok(Some(record));
            }
        },
        // The module `libraries` imports these.
        Record::Functions(_) => {}
        Record::CachedScript => {
            report.note("cached scripts are not imported; clients must load them again");
        }
        Record::EmptyModuleData(name) => {
            report.note(format_args!("what the module {name} keeps beside keys is not imported"));
        }
        Record::ModuleData(name) => report.leave_out_other(format_args!(
            "the data that the module {name} stores outside of keys, such as search indexes: Oarlock has no modules"
        )),
        Record::UnknownField(name) => report.leave_out_other(format_args!(
            "the auxiliary field \"{name}\": Oarlock does not know it, and it may hold data; see the documentation of the server that wrote it"
        )),
        other => report.leave_out_other(format_args!("the record {other:?}: it is not supported")),
    }
    Ok(None)
}

fn restore(
    session: &mut Session<'_>,
    db: u64,
    batch: Vec<Item<Command>>,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    let (keys, commands): (Vec<_>, Vec<_>) =
        batch.into_iter().map(|item| ((item.number, item.record), item.load)).unzip();
    for ((number, record), reply) in keys.iter().zip(session.execute(db, &commands)?) {
        if let Some(error) = reply.error() {
            report.refuse(*number, record, error);
        }
    }
    Ok(())
}

fn write_large(
    session: &mut Session<'_>,
    reader: &mut Reader,
    (number, record): (u64, &KeyRecord),
    report: &Report<'_>,
) -> anyhow::Result<()> {
    let mut key = LargeKey { session, record };
    // Delete an expired key instead of skipping it. An interrupted import may have written part of the key, and that
    // part would never expire, because the expiry time is set last.
    let written = if report.clock.has_expired(record) {
        key.delete()
    } else {
        key.write(reader, report.progress)
    };
    match written.map_err(anyhow::Error::downcast) {
        Ok(()) => Ok(()),
        Err(Ok(Refused(error))) => {
            report.refuse(number, record, &error);
            key.delete()
        }
        Err(Err(error)) => Err(error),
    }
}
