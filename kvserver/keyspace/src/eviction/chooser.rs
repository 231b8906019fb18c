//! Chooses the keys to evict from a sample, at the leader.
//!
//! Most of the sample comes from a cursor (*hand*, as in the clock algorithm) that cycles through each database, so
//! every key is eventually considered. But keys with the same hash tag are stored next to each other, so the cursor may
//! find only keys that are in use. The sample therefore also includes short runs of keys from random positions. The
//! `volatile-*` policies also sample the expiry index, because keys with an expiry may be rare.

use std::collections::BTreeMap;

use super::choice::{Choice, target_of};
use super::policy::{Order, Policy};
use super::usage::Use;
use crate::collection::header::Header;
use crate::key::{
    ABSOLUTE_DEADLINES, DATABASES, DEADLINES, KeyRef, Record, SPACE_BITS, Value, hash, space_begin,
};
use crate::keyspace::Keyspace;

/// A hand samples this many keys for each key to be evicted.
const SAMPLES_PER_VICTIM: u64 = 8;

const RANDOM_RUNS: u64 = 16;

/// The bounds on the number of keys that one choice aims to evict, which also determines the size of its sample. There
/// is an upper bound because reads wait while a choice is made or applied.
const VICTIMS_MIN: u64 = 32;
const VICTIMS_MAX: u64 = 1024;

/// Limits how fast an existing excess over `maxmemory` is evicted, such as one left by lowering the limit. Each choice
/// aims at up to this many keys of that excess, and at more keys if the data is also growing.
const BACKLOG_VICTIMS: u64 = 512;

/// The most bytes of keys in one entry.
const KEY_BYTES_MAX: usize = 1 << 20;

/// A low estimate of the size of a chunk, a stored tree node of a collection. Underestimating makes the leader choose
/// too many keys. That does no harm, because applying the choice stops once the data is within its limit.
const BYTES_PER_CHUNK: u64 = 512;

/// What a leader remembers from one choice to the next.
#[derive(Debug, Default)]
pub struct Chooser {
    /// For each space, the position at which the next sample begins.
    hands: BTreeMap<u8, u64>,
    draws: u64,
    /// The data size that was expected after the last choice.
    expected_bytes: Option<u64>,
    /// The data size at the last choice, if that choice could not free as much as it aimed for.
    bytes_at_shortfall: Option<u64>,
}

/// A key of the sample. Candidates are evicted in ascending order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate<'a> {
    usage: Use,
    /// Breaks ties between keys with equal usage.
    rank: u64,
    key: KeyRef<'a>,
    changed: u64,
    bytes: u64,
}

impl Chooser {
    /// Chooses the next keys to evict. Returns `None` if no eviction is needed, or the sample has no evictable key.
    pub fn choose(&mut self, keyspace: &Keyspace) -> Option<Choice> {
        let policy = keyspace.settings().eviction_policy().filter(|_| keyspace.needs_eviction())?;
        let data_bytes = keyspace.data_bytes();
        let mean_bytes =
            data_bytes.div_ceil(keyspace.tree.counted().sum(0..DATABASES).records.max(1));

        // Freeing twice the growth lets eviction catch up with the writers.
        let growth = self.expected_bytes.map_or(0, |expected| data_bytes.saturating_sub(expected));
        let excess = data_bytes - target_of(keyspace.share_of_maxmemory()?);
        let bytes = excess.min(2 * growth + BACKLOG_VICTIMS * mean_bytes);
        let wanted = (bytes / mean_bytes).clamp(VICTIMS_MIN, VICTIMS_MAX);
        self.expected_bytes = Some(data_bytes - bytes);

        let mut victims = Vec::new();
        let mut chosen_bytes = 0;
        let mut key_bytes = 0;
        for candidate in self.sample(keyspace, policy, wanted).into_iter().take(2 * wanted as usize)
        {
            if chosen_bytes >= bytes || key_bytes >= KEY_BYTES_MAX {
                break;
            }
            chosen_bytes += candidate.bytes;
            key_bytes += candidate.key.bytes.len();
            victims.push((candidate.key.to_key(), candidate.changed));
        }
        let is_exhaustive =
            chosen_bytes < bytes && victims.len() as u64 >= keyspace.evictable_count();
        let is_outrun = self.bytes_at_shortfall.is_some_and(|earlier| data_bytes > earlier);
        self.bytes_at_shortfall = (chosen_bytes < bytes).then_some(data_bytes);
        (!victims.is_empty()).then_some(Choice { victims, bytes, is_exhaustive, is_outrun })
    }

    /// A sample that is large enough to choose `wanted` victims from, sorted in eviction order.
    fn sample<'a>(
        &mut self,
        keyspace: &'a Keyspace,
        policy: Policy,
        wanted: u64,
    ) -> Vec<Candidate<'a>> {
        let totals = keyspace.tree.counted();
        let mut records = Vec::new();
        for db in (0..DATABASES).filter(|db| totals[*db].records > 0) {
            let own_count = totals[if policy.is_volatile { DEADLINES + db } else { db }].records;
            let share = (wanted * own_count).div_ceil(keyspace.evictable_count());
            if policy.order != Order::EarliestDeadline {
                records.extend(self.advance_hand(keyspace, db, SAMPLES_PER_VICTIM * share));
                records.extend(self.random_runs(keyspace, db, SAMPLES_PER_VICTIM * share / 2));
            }
            if policy.is_volatile {
                let first_of =
                    |space| keyspace.tree.iter_from(space_begin(space)).take(2 * wanted as usize);
                let is_of_db = |it: &Record<'_>| it.key.position as u8 % DATABASES == db;
                let earliest =
                    first_of(DEADLINES + db).chain(first_of(ABSOLUTE_DEADLINES).filter(is_of_db));
                for listed in earliest.chain(self.advance_hand(keyspace, DEADLINES + db, 2 * share))
                {
                    let key = KeyRef::of(db, listed.key.bytes);
                    records.push(Record { key, value: keyspace.tree.get(&key.to_key()) });
                }
            }
        }

        let salt = self.draw() | 1;
        let candidates = records.into_iter().filter_map(|Record { key, value }| {
            let value = value
                .filter(|it| keyspace.may_evict(policy, key.slot(), it) && keyspace.is_alive(it))?;
            let rank = match policy.order {
                Order::LeastRecent | Order::LeastFrequent => value.changed,
                Order::Random => key.position.wrapping_mul(salt),
                Order::EarliestDeadline => keyspace.clock.resolve(value.deadline?),
            };
            let usage = keyspace.usage.of(key.position);
            Some(Candidate {
                usage,
                rank,
                key,
                changed: value.changed,
                bytes: bytes_of(key, value),
            })
        });
        let mut candidates: Vec<_> = candidates.collect();
        candidates.sort_unstable();
        candidates.dedup();
        candidates
    }

    /// The next `count` records of `space`, wrapping around at its end.
    fn advance_hand<'a>(
        &mut self,
        keyspace: &'a Keyspace,
        space: u8,
        count: u64,
    ) -> Vec<Record<'a>> {
        let hand = self.hands.entry(space).or_insert(space_begin(space));
        let round =
            [*hand, space_begin(space)].into_iter().flat_map(|from| keyspace.tree.iter_from(from));
        let records: Vec<_> =
            round.take(count.min(keyspace.tree.counted()[space].records) as usize).collect();
        if let Some(last) = records.last() {
            *hand = last.key.position;
        }
        records
    }

    /// About `count` keys of `db`.
    fn random_runs<'a>(&mut self, keyspace: &'a Keyspace, db: u8, count: u64) -> Vec<Record<'a>> {
        let starts =
            (0..RANDOM_RUNS.min(count)).map(|_| space_begin(db) + (self.draw() >> SPACE_BITS));
        let run_len = count.div_ceil(RANDOM_RUNS) as usize;
        starts.flat_map(|start| keyspace.tree.iter_from(start).take(run_len)).collect()
    }

    fn draw(&mut self) -> u64 {
        self.draws += 1;
        hash(&self.draws.to_le_bytes())
    }
}

fn bytes_of(key: KeyRef<'_>, value: Value<&[u8]>) -> u64 {
    let chunk_count =
        value.collection_number().map_or(0, |_| Header::take(&mut { value.bytes }).chunk_count);
    (key.bytes.len() + value.bytes.len()) as u64 + chunk_count * BYTES_PER_CHUNK
}
