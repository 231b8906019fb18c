//! Compares the keys of a running source with those of the cluster, by sending the same read commands to both.
//!
//! This comparison does not use the code that reads and writes RDB files. So it also detects errors that a bug in that
//! code has caused.

mod expiring_fields;

use std::collections::BTreeSet;

use anyhow::bail;
use oarlock_cli::resp::{Command, Reply};
use oarlock_keyspace::key_slot;

use super::server::{SourceSession, refusal_in};
use super::target::Session;
use super::time::{NO_KEY, UnixClock};

/// The number of keys that are compared together. `PAGE_LEN_MAX` is the number of elements read from one key at once.
const KEYS_MAX: usize = 1000;
const PAGE_LEN_MAX: u64 = 1000;

/// The approximate number of keys that a spot check (`Depth::Sample`) compares. A spot check reads only values of up to
/// `SAMPLE_BYTES_MAX` bytes.
const SAMPLE_KEYS: usize = 200;
const SAMPLE_BYTES_MAX: u64 = 16 << 10;

/// One page, and one exchange of pages, have about this many bytes.
const PAGE_BYTES: u64 = 1 << 20;

/// An element of a reply takes about this much memory in addition to its bytes.
const ELEMENT_OVERHEAD_BYTES: u64 = 64;

/// The cluster refused a read command, for example because its reply would be too long.
#[derive(Debug, thiserror::Error)]
#[error("the cluster has replied: {0}")]
struct Refused(String);

/// A database and a key in it.
pub(super) type Key = (u64, Vec<u8>);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    Whole,
    /// A comparison that takes bounded time: for a stream or a long value, only the length is compared. Expiry times
    /// may differ, because a leader change can postpone them.
    Sample,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Side {
    Source,
    Cluster,
}

pub(super) struct Comparison<'a> {
    pub(super) source: SourceSession,
    pub(super) cluster: Session<'a>,
    /// `None` if the times of expiry are not compared.
    pub(super) clock: Option<UnixClock>,
    /// The keys that have differed so far.
    pub(super) different: BTreeSet<Key>,
    /// The databases in which the source has had expiring hash fields at any time during the comparison. A database is
    /// never removed from this set, because its last such field may expire slightly later in the cluster than in the
    /// source.
    pub(super) with_expiring_fields: BTreeSet<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    String,
    List,
    Set,
    Hash,
    SortedSet,
    Stream,
}

impl Kind {
    /// The kind with this `name` from `TYPE`, and the command for its length.
    fn named(name: &Reply) -> Option<(Self, &'static str)> {
        let Reply::Status(name) = name else { return None };
        Some(match name.as_str() {
            "string" => (Self::String, "STRLEN"),
            "list" => (Self::List, "LLEN"),
            "set" => (Self::Set, "SCARD"),
            "hash" => (Self::Hash, "HLEN"),
            "zset" => (Self::SortedSet, "ZCARD"),
            "stream" => (Self::Stream, "XLEN"),
            _ => return None,
        })
    }

    /// Builds the command that reads the elements of `key` from index `first` to `last`, or its bytes if it is a
    /// string. For a set or a hash, the command reads all elements.
    fn page(self, key: &[u8], (first, last): (u64, u64)) -> Command {
        let range = format!("{first} {last}");
        match self {
            Self::String => command("GETRANGE", &[key], &range),
            Self::List => command("LRANGE", &[key], &range),
            Self::SortedSet => command("ZRANGE", &[key], &(range + " WITHSCORES")),
            Self::Set => command("SMEMBERS", &[key], ""),
            Self::Hash => command("HGETALL", &[key], ""),
            Self::Stream => unreachable!("a stream is read by its ids"),
        }
    }

    /// Whether two replies to that command mean the same.
    fn are_same(self, [theirs, ours]: &[Reply; 2]) -> bool {
        fn unordered(reply: &Reply, width: usize) -> BTreeSet<Vec<Option<&[u8]>>> {
            reply
                .items()
                .chunks(width)
                .map(|items| items.iter().map(Reply::bytes).collect())
                .collect()
        }
        fn scored(reply: &Reply) -> impl Iterator<Item = (&Reply, Option<f64>)> {
            reply
                .items()
                .as_chunks::<2>()
                .0
                .iter()
                .map(|pair| (&pair[0], text_of(&pair[1]).parse().ok()))
        }
        match self {
            Self::Set => unordered(theirs, 1) == unordered(ours, 1),
            Self::Hash => unordered(theirs, 2) == unordered(ours, 2),
            Self::SortedSet => scored(theirs).eq(scored(ours)),
            _ => theirs == ours,
        }
    }
}

/// Builds a command from three parts, in this order: the words of `name`, the arguments in `names`, and the words of
/// `rest`. `name` and `rest` are split at whitespace. The arguments in `names` may contain any bytes.
fn command(name: &str, names: &[&[u8]], rest: &str) -> Command {
    let [name, rest] = [name, rest].map(|text| text.split_whitespace().map(str::as_bytes));
    Command::new(&name.chain(names.iter().copied()).chain(rest).collect::<Vec<_>>())
}

fn text_of(reply: &Reply) -> &str {
    reply.bytes().and_then(|bytes| str::from_utf8(bytes).ok()).unwrap_or_default()
}

impl Comparison<'_> {
    /// Scans all keys that one `side` has in `db`, and compares them with the other side. When the cluster is scanned,
    /// a key that also exists in the source is skipped, because the scan of the source compares it.
    ///
    /// `on_page` gets the number of keys in each page, and can stop the comparison by returning an error.
    pub(super) fn all_of(
        &mut self,
        side: Side,
        db: u64,
        on_page: &mut dyn FnMut(usize) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut cursor = "0".to_owned();
        loop {
            on_page(self.page(side, db, &mut cursor, Depth::Whole)?)?;
            if cursor == "0" {
                return Ok(());
            }
        }
    }

    /// Runs one `SCAN` from `cursor` on one `side`, compares the keys that it returns, and advances `cursor`. Returns
    /// the number of scanned keys.
    pub(super) fn page(
        &mut self,
        side: Side,
        db: u64,
        cursor: &mut String,
        depth: Depth,
    ) -> anyhow::Result<usize> {
        let wanted = if depth == Depth::Whole { KEYS_MAX } else { SAMPLE_KEYS };
        let scan = [Command::from_text(&format!("SCAN {cursor} COUNT {wanted}"))];
        let page = if side == Side::Source {
            self.source.execute(db, &scan)?
        } else {
            self.cluster.execute(db, &scan)?
        };
        let [next, keys] = page[0].items() else {
            bail!(
                "SCAN is refused: {}",
                page[0].error().unwrap_or("its reply is not a valid page of results")
            )
        };

        let mut keys: Vec<_> = keys.items().iter().filter_map(Reply::bytes).collect();
        let count = keys.len();
        if side == Side::Cluster {
            let commands: Vec<_> = keys.iter().map(|key| command("EXISTS", &[key], "")).collect();
            let mut replies = self.source.execute(db, &commands)?.into_iter();
            keys.retain(|_| replies.next() != Some(Reply::Integer(1)));
        }
        self.keys(db, keys, depth)?;
        text_of(next).clone_into(cursor);
        Ok(count)
    }

    pub(super) fn keys(
        &mut self,
        db: u64,
        mut keys: Vec<&[u8]>,
        depth: Depth,
    ) -> anyhow::Result<()> {
        // Sort the keys by slot, so that keys of the same Raft group are adjacent. A node executes a connection's
        // commands in order, so it waits for the earlier commands whenever the next one goes to another group.
        keys.sort_by_cached_key(|key| key_slot(key));
        for keys in keys.chunks(KEYS_MAX) {
            let mut different = match self.differing_values(db, keys, PAGE_LEN_MAX, depth) {
                // The cluster refused a read, probably because its reply was too large. That happens if some elements
                // are much larger than the average of their collection. Retry with one element per read.
                Err(error) if error.is::<Refused>() => self.differing_values(db, keys, 1, depth)?,
                compared => compared?,
            };
            if let Some(clock) = self.clock {
                let expiries =
                    self.ask_both(db, keys.iter().map(|key| command("PEXPIRETIME", &[key], "")))?;
                for (&key, expiries) in keys.iter().zip(&expiries) {
                    let time_count = expiries.iter().filter_map(Reply::count).count();
                    // Tolerate two kinds of difference. First, a key may be missing on one side, because a hash
                    // disappears when its last field expires. The comparison of the values has already judged that
                    // case. Second, a sample accepts any two expiry times.
                    let may_differ = (self.with_expiring_fields.contains(&db)
                        && expiries.contains(&NO_KEY))
                        || (depth == Depth::Sample && time_count == expiries.len());
                    match clock.compare_expiries(expiries) {
                        None => _ = different.remove(key),
                        Some(false) if !may_differ => _ = different.insert(key),
                        Some(_) => {}
                    }
                }
            }
            self.different.extend(different.into_iter().map(|key| (db, key.to_vec())));
        }
        Ok(())
    }

    fn differing_values<'k>(
        &mut self,
        db: u64,
        keys: &[&'k [u8]],
        page_len_max: u64,
        depth: Depth,
    ) -> anyhow::Result<BTreeSet<&'k [u8]>> {
        let mut different = BTreeSet::new();
        let mut present = Vec::new();
        let mut hashes = Vec::new();
        let fields_expire = self.has_expiring_fields(db)?;
        for (&key, [theirs, ours]) in
            keys.iter().zip(self.ask_both(db, keys.iter().map(|key| command("TYPE", &[key], "")))?)
        {
            if fields_expire && expiring_fields::may_be_one_hash([&theirs, &ours]) {
                hashes.push(key);
            } else if theirs == ours {
                present.extend(Kind::named(&theirs).map(|kind| (key, kind)));
            } else {
                different.insert(key);
            }
        }

        if depth == Depth::Whole {
            different.append(&mut self.differing_hashes(db, &hashes, page_len_max)?);
        }
        different.append(&mut self.differing_contents(db, present, page_len_max, depth)?);
        Ok(different)
    }

    /// Compares the values of keys that have the same type in the source and the cluster, and returns the keys that
    /// differ. Each key in `present` comes with its type and its length command, from [`Kind::named`].
    fn differing_contents<'k>(
        &mut self,
        db: u64,
        present: Vec<(&'k [u8], (Kind, &str))>,
        page_len_max: u64,
        depth: Depth,
    ) -> anyhow::Result<BTreeSet<&'k [u8]>> {
        let mut different = BTreeSet::new();
        let lens =
            self.ask_both(db, present.iter().map(|(key, (_, len))| command(len, &[key], "")))?;
        let collections = present.iter().filter(|(_, (kind, _))| *kind != Kind::String);
        let sizes: Vec<_> =
            collections.map(|(key, _)| command("MEMORY USAGE", &[key], "")).collect();
        let mut sizes =
            self.cluster.execute(db, &sizes)?.into_iter().map(|size| size.count().unwrap_or(0));

        let mut pages = Vec::new();
        let mut bytes = 0;
        for ((key, (kind, _)), [theirs, ours]) in present.into_iter().zip(lens) {
            let len = theirs.count().unwrap_or(0);
            let element_bytes = if kind == Kind::String {
                1
            } else {
                sizes.next().unwrap_or(0) / len.max(1) + ELEMENT_OVERHEAD_BYTES
            };
            let page_len = if kind == Kind::String {
                PAGE_BYTES
            } else {
                (PAGE_BYTES / element_bytes).clamp(1, page_len_max)
            };
            let may_be_same = match kind {
                _ if theirs != ours => false,
                _ if depth == Depth::Sample
                    && (kind == Kind::Stream || len * element_bytes > SAMPLE_BYTES_MAX) =>
                {
                    true
                }
                Kind::Stream => self.is_stream_same(db, key, page_len)?,
                Kind::Set | Kind::Hash if len > page_len => {
                    self.has_all(db, key, kind, page_len)?
                }
                _ => {
                    for first in (0..len).step_by(page_len as usize) {
                        bytes += element_bytes * page_len.min(len - first);
                        pages.push((bytes / PAGE_BYTES, key, kind, (first, first + page_len - 1)));
                    }
                    true
                }
            };
            different.extend((!may_be_same).then_some(key));
        }

        for exchange in pages.chunk_by(|left, right| left.0 == right.0) {
            let open: Vec<_> =
                exchange.iter().filter(|(_, key, ..)| !different.contains(key)).collect();
            let replies =
                self.ask_both(db, open.iter().map(|(_, key, kind, range)| kind.page(key, *range)))?;
            for ((_, key, kind, _), replies) in open.into_iter().zip(&replies) {
                different.extend((!kind.are_same(replies)).then_some(*key));
            }
        }
        Ok(different)
    }

    /// Whether the cluster has all elements of a large set or hash.
    fn has_all(&mut self, db: u64, key: &[u8], kind: Kind, page_len: u64) -> anyhow::Result<bool> {
        let (scan, get, width) =
            if kind == Kind::Set { ("SSCAN", "SMISMEMBER", 1) } else { ("HSCAN", "HMGET", 2) };
        let mut cursor = "0".to_owned();
        loop {
            let page = self
                .source
                .execute(db, &[command(scan, &[key], &format!("{cursor} COUNT {page_len}"))])?;
            let [next, items] = page[0].items() else { return Ok(false) };
            let elements = items.items().chunks_exact(width);

            let names: Vec<_> =
                [key].into_iter().chain(elements.clone().filter_map(|it| it[0].bytes())).collect();
            let expected = elements.map(|it| it.get(1).unwrap_or(&Reply::Integer(1)));
            if names.len() > 1
                && !expected.eq(self.ask_cluster(db, &[command(get, &names, "")])?[0].items())
            {
                return Ok(false);
            }
            text_of(next).clone_into(&mut cursor);
            if cursor == "0" {
                return Ok(true);
            }
        }
    }

    /// Compares the entries, the last ids, and who holds each pending entry.
    fn is_stream_same(&mut self, db: u64, key: &[u8], page_len: u64) -> anyhow::Result<bool> {
        fn positions(groups: &Reply) -> BTreeSet<[&[u8]; 2]> {
            let fields = |group| {
                ["name", "last-delivered-id"].map(|name| {
                    Reply::field(group, name).and_then(Reply::bytes).unwrap_or_default()
                })
            };
            groups.items().iter().map(fields).collect()
        }

        let infos = self.ask_both(
            db,
            ["XINFO STREAM", "XINFO GROUPS"].into_iter().map(|name| command(name, &[key], "")),
        )?;
        let [their_id, our_id] = infos[0].each_ref().map(|info| info.field("last-generated-id"));
        let [groups, our_groups] = infos[1].each_ref().map(positions);

        let entries = |from: &str| command("XRANGE", &[key], &format!("{from} + COUNT {page_len}"));
        let mut is_same = their_id == our_id
            && groups == our_groups
            && self.are_rows_same(db, page_len, entries)?;
        for [group, _] in groups {
            is_same = is_same
                && self.are_rows_same(db, page_len, |from| {
                    command("XPENDING", &[key, group], &format!("{from} + {page_len}"))
                })?;
        }
        Ok(is_same)
    }

    /// Whether a paginated read, such as `XRANGE` or `XPENDING`, returns the same rows from the source and the cluster.
    /// `page` builds the command for a given start id. Only the first two items of each row are compared. The first is
    /// the entry's id, from which the next page continues.
    fn are_rows_same(
        &mut self,
        db: u64,
        page_len: u64,
        page: impl Fn(&str) -> Command,
    ) -> anyhow::Result<bool> {
        let mut from = "-".to_owned();
        loop {
            let replies = self.ask_both(db, [page(&from)].into_iter())?;
            let [theirs, ours] = replies[0].each_ref().map(|reply| {
                reply.items().iter().filter_map(|row| row.items().get(..2)).collect::<Vec<_>>()
            });
            match theirs.get(page_len as usize - 1) {
                Some(last) if theirs == ours => from = format!("({}", text_of(&last[0])),
                _ => return Ok(theirs == ours),
            }
        }
    }

    fn ask_cluster(&mut self, db: u64, commands: &[Command]) -> anyhow::Result<Vec<Reply>> {
        let replies = self.cluster.execute(db, commands)?;
        match refusal_in(&replies) {
            Some(error) => bail!(Refused(error.to_owned())),
            None => Ok(replies),
        }
    }

    /// The reply of the source and that of the cluster, for each command.
    fn ask_both(
        &mut self,
        db: u64,
        commands: impl Iterator<Item = Command>,
    ) -> anyhow::Result<Vec<[Reply; 2]>> {
        let commands: Vec<_> = commands.collect();
        let theirs = self.source.execute(db, &commands)?;
        Ok(theirs.into_iter().zip(self.ask_cluster(db, &commands)?).map(Into::into).collect())
    }
}
