//! Translates the commands of the source's replication stream into commands for the cluster, and sends each at most
//! once.

use std::collections::BTreeSet;
use std::ops::Range;

use anyhow::Context as _;
use oarlock_cli::resp::{Command, Reply};
use oarlock_keyspace::commands::DATA_COMMANDS;
use oarlock_keyspace::{Bytes, key_slot};

use crate::import::live::Key;
use crate::import::target::{Session, passing_error};
use crate::import::time::EXPIRY_ERROR_MILLIS;

/// What a command of the stream means for the import.
pub(super) enum Effect {
    /// The command changes no key. This includes `MULTI` and `EXEC`. They can be dropped because no client reads from
    /// the cluster during the import, so transactions need not be atomic there.
    None,
    Select(u64),
    /// It changes the libraries of functions.
    Functions,
    /// It empties this database, or all.
    Flush(Option<u64>),
    SwapDatabases([u64; 2]),
    /// It changes these keys, but cannot be replayed, so they must be copied again. Either the command may span two
    /// databases, or its result may differ in the cluster.
    Stale(Vec<Key>),
    /// It changes keys of the selected database.
    Write,
}

impl Effect {
    pub(super) fn from_words(words: &[Bytes], db: u64) -> anyhow::Result<Self> {
        let number = |word: &Bytes| {
            str::from_utf8(word)
                .ok()
                .and_then(|it| it.parse().ok())
                .context("the source sent an invalid database number")
        };
        Ok(match (&words[0].to_ascii_lowercase()[..], &words[1..]) {
            (
                b"ping" | b"replconf" | b"multi" | b"exec" | b"publish" | b"spublish" | b"script",
                _,
            ) => Self::None,
            (b"select", [db]) => Self::Select(number(db)?),
            (b"function", _) => Self::Functions,
            (b"flushall", _) => Self::Flush(None),
            (b"flushdb", _) => Self::Flush(Some(db)),
            (b"swapdb", [one, other]) => Self::SwapDatabases([number(one)?, number(other)?]),
            (b"move", [key, to, ..]) => {
                Self::Stale(vec![(db, key.to_vec()), (number(to)?, key.to_vec())])
            }
            (b"copy", [_, key, options @ ..]) => {
                let to =
                    options.array_windows().rfind(|[name, _]| name.eq_ignore_ascii_case(b"db"));
                Self::Stale(vec![(to.map_or(Ok(db), |pair| number(&pair[1]))?, key.to_vec())])
            }
            // It is unspecified which of several members at the same distance a search selects.
            (b"geosearchstore", [key, ..]) => Self::Stale(vec![(db, key.to_vec())]),
            (b"georadius" | b"georadiusbymember", _) => {
                Self::Stale(Write::new(words, db)?.keys.split_off(1))
            }
            _ => Self::Write,
        })
    }
}

/// A command on keys of one database.
pub(super) struct Write {
    /// The command's name in the command table.
    name: &'static str,
    pub(super) keys: Vec<Key>,
    /// The command that has the effect of this write in the cluster.
    command: Command,
    /// The fields that an `HDEL` removes.
    fields: Vec<Bytes>,
}

impl Write {
    /// Translates `words` for the cluster. Fails if Oarlock lacks the command.
    pub(super) fn new(words: &[Bytes], db: u64) -> anyhow::Result<Self> {
        let row = DATA_COMMANDS.resolve(words).ok().filter(|row| row.is_supported()).with_context(|| {
            format!(
                "the source's clients use {}, which Oarlock does not support. Change the clients \
                 so that they do not use it; then run FLUSHALL in Oarlock, and import again",
                words[0].to_ascii_uppercase().escape_ascii()
            )
        })?;
        let keys = row.keys_in(words).map(|key| (db, key.to_vec())).collect();
        Ok(Self {
            name: row.name,
            fields: if row.name == "hdel" {
                words.iter().skip(2).cloned().collect()
            } else {
                Vec::new()
            },
            keys,
            command: Command::new(&as_from_client(row.name, words)),
        })
    }

    /// Whether the source may have generated this command itself, to propagate the expiry of keys or fields.
    fn may_be_expiry(&self) -> bool {
        matches!(self.name, "del" | "unlink" | "hdel")
    }

    pub(super) fn deletes_fields(&self) -> bool {
        !self.fields.is_empty()
    }

    /// Builds the `PTTL` or `HPTTL` commands that query the remaining time to live of the keys or hash fields that this
    /// write deletes.
    fn lifetime_questions(&self) -> Vec<Command> {
        if self.fields.is_empty() {
            return self.keys.iter().map(|(_, key)| Command::new(&[b"PTTL", key])).collect();
        }
        self.fields
            .iter()
            .map(|field| Command::new(&[b"HPTTL", &self.keys[0].1, b"FIELDS", b"1", field]))
            .collect()
    }

    /// Whether `replies` show that the write failed in the cluster. It succeeded at the source, which replicates only
    /// successful commands.
    fn has_failed(&self, replies: &[Reply]) -> bool {
        let has_missed_key =
            matches!(self.name, "pexpireat" | "persist") && replies == [Reply::Integer(0)];
        has_missed_key || replies.iter().any(|reply| reply.error().is_some())
    }
}

/// Returns the `words` of the command `name`, without options that are valid only in a replication stream or that
/// Oarlock lacks.
///
/// For `XADD` and `XTRIM`, a master rewrites an approximate threshold (`~ N`) to the exact one that it trimmed to
/// (`= N`). But it keeps the `LIMIT` option, which is valid only with `~`, so that option is removed.
///
/// `KEEPREF` is the default, so it is never needed. The other removed options only affect which entries are added,
/// deleted or left pending. If removing one changes the result, the later comparison of the key with the source detects
/// that.
fn as_from_client<'a>(name: &str, words: &'a [Bytes]) -> Vec<&'a [u8]> {
    let words: Vec<&[u8]> = words.iter().map(|word| &**word).collect();
    if !matches!(name, "xadd" | "xtrim") {
        return words;
    }

    let mut kept = words[..2].to_vec();
    let mut rest = &words[2..];
    while let Some(option) = rest.first() {
        let has_sign = rest.get(1).is_some_and(|word| [b"=", b"~"].iter().any(|sign| word == sign));
        let (count, is_kept) = match &option.to_ascii_lowercase()[..] {
            b"nomkstream" | b"delref" | b"acked" => (1, true),
            b"maxlen" | b"minid" => (2 + usize::from(has_sign), true),
            b"keepref" => (1, false),
            b"limit" | b"idmpauto" => (2, false),
            b"idmp" => (3, false),
            _ => (rest.len(), true),
        };
        let (taken, after) = rest.split_at(count.min(rest.len()));
        kept.extend(taken.iter().filter(|_| is_kept));
        rest = after;
    }
    kept
}

/// Whether any of `writes` came from a client of the source, rather than being a deletion that the source generated for
/// an expired key or field. Call this before the writes are sent to the cluster, because it looks at the keys there.
///
/// A deletion counts as expiry only if its key or field is already gone in the cluster, or is about to expire there.
pub(super) fn has_write_of_client(
    session: &mut Session<'_>,
    db: u64,
    writes: &[Write],
) -> anyhow::Result<bool> {
    if !writes.iter().all(Write::may_be_expiry) {
        return Ok(true);
    }
    let commands: Vec<_> = writes.iter().flat_map(Write::lifetime_questions).collect();
    let is_alive = |left: &Reply| {
        *left == Reply::Integer(-1)
            || left.count() > Some(EXPIRY_ERROR_MILLIS)
            || left.error().is_some()
    };
    Ok(session
        .execute(db, &commands)?
        .iter()
        .map(|reply| reply.items().first().unwrap_or(reply))
        .any(is_alive))
}

/// The keys of the writes that may not have taken effect.
#[derive(Default)]
pub(super) struct Missed {
    pub(super) keys: Vec<Key>,
    /// Whether some writes have an unknown outcome, and so may still take effect later.
    pub(super) is_in_doubt: bool,
}

/// Sorts the writes by slot, so that writes to the same Raft group are adjacent. A node waits for a commit wherever a
/// pipeline switches to another group.
///
/// Writes that may depend on each other keep their order: the sort is stable, and all slots that a multi-slot write
/// touches share one sort key.
pub(super) fn sort_by_slot(writes: &mut [Write]) {
    let slots_of =
        |write: &Write| write.keys.iter().map(|(_, key)| key_slot(key)).collect::<BTreeSet<_>>();
    let tied: BTreeSet<_> =
        writes.iter().map(slots_of).filter(|slots| slots.len() > 1).flatten().collect();
    writes.sort_by_cached_key(|write| {
        slots_of(write).pop_first().filter(|slot| !tied.contains(slot))
    });
}

/// Sends `writes` of the database `db` once.
pub(super) fn send(session: &mut Session<'_>, db: u64, writes: &[Write]) -> anyhow::Result<Missed> {
    let [multi, exec] = ["MULTI", "EXEC"].map(Command::from_text);
    let mut commands = Vec::new();
    let mut places: Vec<Range<usize>> = Vec::new();
    for write in writes {
        let first = commands.len();
        // Wrap a pop in a transaction. Outside a transaction, Oarlock only leases the popped element, and would put it
        // back into its key if the connection broke.
        if write.name.contains("pop") {
            commands.push(&multi);
            commands.push(&write.command);
            commands.push(&exec);
        } else {
            commands.push(&write.command);
        }
        places.push(first..commands.len());
    }

    let replies = session.attempt(db, &commands)?;
    let passing = replies.iter().flatten().find_map(passing_error);
    match passing {
        Some(why) => session.pause(why)?,
        None if replies.is_some() => session.note_progress(),
        None => {}
    }
    let failed = writes.iter().zip(places).filter(|(write, place)| {
        replies.as_ref().is_none_or(|it| write.has_failed(&it[place.clone()]))
    });
    Ok(Missed {
        keys: failed.flat_map(|(write, _)| write.keys.clone()).collect(),
        is_in_doubt: replies.is_none() || passing.is_some(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(line: &str) -> String {
        let words: Vec<_> = line.split(' ').map(Bytes::from).collect();
        let name = line.split(' ').next().unwrap().to_lowercase();
        String::from_utf8(as_from_client(&name, &words).join(&b' ')).unwrap()
    }

    #[test]
    fn replicated_stream_trims_lose_the_options_that_the_cluster_does_not_need() {
        for (line, sent) in [
            (
                "XADD limit MAXLEN = 5 LIMIT 9 1-1 limit acked",
                "XADD limit MAXLEN = 5 1-1 limit acked",
            ),
            (
                "XADD s NOMKSTREAM KEEPREF IDMP p i MINID 3 4-0 a b",
                "XADD s NOMKSTREAM MINID 3 4-0 a b",
            ),
            ("XTRIM s MAXLEN = 5 LIMIT 9 DELREF", "XTRIM s MAXLEN = 5 DELREF"),
            ("XADD s MINID = 1-0 ACKED 11 f v", "XADD s MINID = 1-0 ACKED 11 f v"),
        ] {
            assert_eq!(translated(line), sent);
        }
    }

    #[test]
    fn sorting_by_slot_keeps_the_order_of_slots_linked_by_a_multi_key_write() {
        // The slots rise from b over c and d to a.
        let lines =
            ["INCR d", "SET a 1", "DEL c", "RENAME a b", "DECR d", "APPEND b 2", "UNLINK a"];
        let words = |line: &str| line.split(' ').map(Bytes::from).collect::<Vec<_>>();
        let mut writes = lines.map(|line| Write::new(&words(line), 0).unwrap());
        sort_by_slot(&mut writes);
        assert_eq!(
            writes.map(|it| it.name),
            ["set", "rename", "append", "unlink", "del", "incr", "decr"]
        );
    }
}
