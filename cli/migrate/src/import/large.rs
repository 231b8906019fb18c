//! Writes one large collection, piece by piece.
//!
//! A command such as `RPUSH` must not take effect twice, but a command whose reply was lost may still be executed
//! later. So each piece is written in a transaction that `WATCH`es the key. The transaction is sent only if the
//! collection's length equals the number of elements before the piece.
//!
//! There may be several attempts to write one piece, from this process or from one that was killed. The first attempt
//! that takes effect changes the watched key, which aborts all others.

use anyhow::bail;
use oarlock_cli::progress::{ProgressReporter, clock};
use oarlock_cli::resp::{Command, Reply};
use oarlock_keyspace::key::Kind;
use oarlock_keyspace::rdb_file::{FileError, KeyRecord, Part, StreamHead};
use oarlock_keyspace::{DUMP_OVERHEAD_BYTES, VALUE_BYTES_MAX};

use super::files::Reader;
use super::pieces::{self, Element, ExpiringField, Piece, commands_for};
use super::report::name_of;
use super::target::{Session, passing_error};

/// The number of bytes to allow for a command's name and protocol framing, when checking that the command fits into the
/// cluster's size limit. That limit is twice the maximum size of a value.
const FRAME_BYTES: usize = 1024;

/// The number of `XCLAIM` commands for pending entries that are sent together.
const CLAIMS_MAX: usize = 4096;

/// The cluster does not take this key. Other keys are not affected.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Refused(pub(super) String);

pub(super) struct LargeKey<'a, 't> {
    pub(super) session: &'a mut Session<'t>,
    pub(super) record: &'a KeyRecord,
}

impl LargeKey<'_, '_> {
    /// Replaces the key with the collection in the file. After a [`Refused`] error, part of the collection may exist.
    pub(super) fn write(
        &mut self,
        reader: &mut Reader,
        progress: &ProgressReporter,
    ) -> anyhow::Result<()> {
        let record = self.record;
        if record.kind() == Some(Kind::Stream) {
            self.begin_stream(reader)?;
        } else {
            self.delete()?;
        }

        let mut tail = StreamTail::default();
        pieces::for_each(reader, record, |piece| match piece {
            Piece::Elements { before, elements } => {
                progress.update(|| {
                    format!(
                        "importing {}: {before} elements, {}",
                        name_of(record),
                        clock(progress.elapsed())
                    )
                });
                self.append(before, elements)
            }
            Piece::Other(part) => {
                tail.add(&record.key, part);
                if tail.commands.len() < CLAIMS_MAX {
                    return Ok(());
                }
                self.execute(&std::mem::take(&mut tail.commands))
            }
        })?;

        let setting = |ExpiringField { name, value, unix_millis }: &ExpiringField| {
            let time = unix_millis.to_string();
            Command::new(&[
                b"HSETEX",
                &record.key,
                b"PXAT",
                time.as_bytes(),
                b"FIELDS",
                b"1",
                name,
                value,
            ])
        };
        pieces::for_expiring_fields(reader, record, |fields| {
            progress.update(|| {
                format!(
                    "importing {}: expiring fields, {}",
                    name_of(record),
                    clock(progress.elapsed())
                )
            });
            self.execute(&fields.iter().map(setting).collect::<Vec<_>>())
        })?;

        let expire =
            |millis: u64| Command::new(&[b"PEXPIREAT", &record.key, millis.to_string().as_bytes()]);
        self.execute(&tail.commands)?;
        self.execute(record.expiry_millis.map(expire).as_slice())
    }

    pub(super) fn delete(&mut self) -> anyhow::Result<()> {
        self.transact(None, &[Command::new(&[b"DEL", &self.record.key])])
    }

    fn begin_stream(&mut self, reader: &mut Reader) -> anyhow::Result<()> {
        let mut head = StreamHead::default();
        reader.visit(self.record, |part| {
            head.add(part);
            Ok::<_, FileError>(())
        })?;
        let payload = head.payload();
        if payload.len() > VALUE_BYTES_MAX + DUMP_OVERHEAD_BYTES {
            bail!(Refused("its groups and consumers take more than 4 MiB".to_owned()));
        }
        self.transact(
            None,
            &[Command::new(&[b"RESTORE", &self.record.key, b"0", &payload, b"REPLACE"])],
        )
    }

    fn append(&mut self, before: u64, elements: &[Element]) -> anyhow::Result<()> {
        let key = self.record.key.as_slice();
        // Refuse the key if one element exceeds the size limit of a command. Checking the first element is enough,
        // because such a long element is always alone in its piece.
        let bytes_max = 2 * self.record.value_bytes_max;
        if FRAME_BYTES + key.len() + elements[0].iter().map(Vec::len).sum::<usize>() > bytes_max {
            let mib = bytes_max >> 20;
            bail!(Refused(format!(
                "one of its elements is longer than a command may be, {mib} MiB"
            )));
        }

        let (add, _) = commands_for(self.record);
        let command_for = |elements: &[Element]| {
            let words = elements.iter().flatten().map(Vec::as_slice);
            Command::new(&[add, key].into_iter().chain(words).collect::<Vec<_>>())
        };
        let per_command = if self.record.kind() == Some(Kind::Stream) { 1 } else { elements.len() };
        let commands: Vec<_> = elements.chunks(per_command).map(command_for).collect();
        self.transact(Some((before, before + elements.len() as u64)), &commands)
    }

    /// Executes `commands` as one transaction.
    ///
    /// If `lengths` is given, it holds the collection's length before and after the commands. A retry uses the current
    /// length to tell whether the commands have already been executed, so they take effect exactly once.
    fn transact(
        &mut self,
        lengths: Option<(u64, u64)>,
        commands: &[Command],
    ) -> anyhow::Result<()> {
        let KeyRecord { db, key, .. } = self.record;
        let count = if lengths.is_some() { commands_for(self.record).1 } else { b"EXISTS" };
        let look = [
            Command::from_text("UNWATCH"),
            Command::new(&[b"WATCH", key]),
            Command::new(&[count, key]),
        ];
        let [multi, exec] = ["MULTI", "EXEC"].map(Command::from_text);
        let transaction: Vec<_> = [&multi].into_iter().chain(commands).chain([&exec]).collect();

        loop {
            let Some(len) = self.attempt(*db, &look.each_ref())? else { continue };
            match lengths {
                Some((_, after)) if len.count() == Some(after) => break,
                Some((before, _)) if len.count() != Some(before) => bail!(
                    "another client has changed the {} during its import; stop that client",
                    name_of(self.record)
                ),
                _ => {}
            }
            match self.attempt(*db, &transaction)? {
                Some(Reply::Null) => self.session.pause("the key has changed")?,
                Some(_) => break,
                None => {}
            }
        }
        self.session.note_progress();
        Ok(())
    }

    /// Sends `commands` once, and returns the last reply. Returns `None` if they should be retried.
    fn attempt(&mut self, db: u64, commands: &[&Command]) -> anyhow::Result<Option<Reply>> {
        let Some(mut replies) = self.session.attempt(db, commands)? else { return Ok(None) };
        if let Some(why) = replies.iter().find_map(passing_error) {
            return self.session.pause(why).map(|()| None);
        }
        refuse_on_error(&replies)?;
        Ok(replies.pop())
    }

    /// Executes commands that may take effect more than once.
    fn execute(&mut self, commands: &[Command]) -> anyhow::Result<()> {
        refuse_on_error(&self.session.execute(self.record.db, commands)?)
    }
}

fn refuse_on_error(replies: &[Reply]) -> anyhow::Result<()> {
    replies
        .iter()
        .find_map(Reply::error)
        .map_or(Ok(()), |error| Err(Refused(error.to_owned()).into()))
}

/// Collects the commands that complete a stream after its entries have been added. These are an `XSETID` for the
/// stream's counters, and an `XCLAIM` for each pending entry that did not fit into the [`StreamHead`].
#[derive(Default)]
struct StreamTail {
    commands: Vec<Command>,
    group: Vec<u8>,
    consumer: Vec<u8>,
    pending_count: usize,
}

impl StreamTail {
    fn add(&mut self, key: &[u8], part: Part<'_>) {
        let command = |first: &[&[u8]], rest: String| {
            let rest = rest.split(' ').map(str::as_bytes);
            Command::new(&first.iter().copied().chain(rest).collect::<Vec<_>>())
        };
        match part {
            Part::History { last_id, max_deleted_id, entries_added } => {
                let rest =
                    format!("{last_id} ENTRIESADDED {entries_added} MAXDELETEDID {max_deleted_id}");
                self.commands.push(command(&[b"XSETID", key], rest));
            }
            Part::Group { name, .. } => name.clone_into(&mut self.group),
            Part::Consumer { name, .. } => name.clone_into(&mut self.consumer),
            Part::Pending { id, delivered_millis, delivery_count } => {
                self.pending_count += 1;
                if self.pending_count > StreamHead::PENDING_MAX {
                    let rest = format!(
                        "0 {id} TIME {delivered_millis} RETRYCOUNT {delivery_count} FORCE JUSTID"
                    );
                    self.commands
                        .push(command(&[b"XCLAIM", key, &self.group, &self.consumer], rest));
                }
            }
            _ => {}
        }
    }
}
