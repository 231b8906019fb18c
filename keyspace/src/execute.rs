//! What each operation does to the keys and values. Pure and deterministic: the same operations in the same order give
//! the same answers and the same data at every peer.

use crate::bytes::Bytes;
use crate::database::{Database, check_lengths};
use crate::glob::Pattern;
use crate::key::{DATABASES, Key, SLOTS, SPACE_BITS};
use crate::operation::{Answer, Condition, Expiry, Op, OpError, PATTERN_BYTES_MAX, Watched};

/// So many lower bits of a position are no part of a scan's cursor, and so all cursors are below this: there are clients
/// that keep them as floating-point numbers of 64 bits, and others that take the highest bit for a sign.
const CURSOR_SHIFT: u32 = 5;
const CURSOR_MAX: u64 = 1 << (u64::BITS - SPACE_BITS - CURSOR_SHIFT);

/// The cursors of each slot follow those of the slot before.
pub const CURSORS_PER_SLOT: u64 = CURSOR_MAX / SLOTS as u64;

impl Database<'_> {
    /// Executes one operation; not an [`Op::Command`], which `commands` executes.
    pub fn execute<B: AsRef<[u8]>>(&mut self, op: &Op<B>) -> Answer {
        let result = self
            .budget
            .spend(0)
            .and_then(|()| if op.is_read() { self.try_read(op) } else { self.try_write(op) });
        result.unwrap_or_else(Answer::Error)
    }

    fn try_read<B: AsRef<[u8]>>(&mut self, op: &Op<B>) -> Result<Answer, OpError> {
        Ok(match op {
            Op::Get { key } => value(self.copy(key.as_ref())?),
            Op::MGet { keys } => {
                let values = keys.iter().map(|key| self.copy(key.as_ref()));
                Answer::List(values.collect::<Result<_, OpError>>()?)
            }
            Op::StrLen { key } => integer(self.get(key.as_ref()).map_or(0, <[u8]>::len)),
            Op::Exists { keys } => {
                integer(keys.iter().filter(|key| self.get(key.as_ref()).is_some()).count())
            }
            Op::DbSize => integer(self.len()),
            Op::Scan { cursor, count, pattern } => {
                let pattern = pattern.as_ref().map(parse_pattern).transpose()?;
                let (cursor, keys) = self.scan(*cursor, *count, pattern.as_ref())?;
                Answer::Page { cursor, keys }
            }
            Op::Keys { pattern } => {
                let (_, keys) = self.scan(0, u64::MAX, Some(&parse_pattern(pattern)?))?;
                Answer::List(keys.into_iter().map(Some).collect())
            }
            Op::TimeToLive { key } => match self.value(key.as_ref()).map(|value| value.deadline) {
                None => Answer::Integer(-2),
                Some(None) => Answer::Integer(-1),
                Some(Some(deadline)) => integer(deadline.saturating_sub(self.clock.millis())),
            },
            Op::IfUnchanged { watched, .. } => {
                let is_unchanged = |Watched { db, key, token }: &Watched<B>| {
                    self.keyspace().watch_token(&Key::new(*db, key.as_ref(), None)) == Some(*token)
                };
                if watched.iter().all(is_unchanged) { Answer::Ok } else { Answer::Nil }
            }
            _ => unreachable!("a write, or a command"),
        })
    }

    fn try_write<B: AsRef<[u8]>>(&mut self, op: &Op<B>) -> Result<Answer, OpError> {
        match op {
            Op::Put { key, value } => {
                self.put(key.as_ref(), value.as_ref(), None).map(|()| Answer::Ok)
            }
            Op::Set { key, value, condition, get } => {
                self.set_if(key, value, condition, *get, Expiry::Never)
            }
            Op::SetExpiring { key, value, condition, get, expiry } => {
                self.set_if(key, value, condition, *get, *expiry)
            }
            Op::Expire { key, condition, expiry } => {
                let holds = condition.holds(self.get(key.as_ref()));
                Ok(integer(holds && self.expire(key.as_ref(), *expiry)?))
            }
            Op::Append { key, value } => self.append(key.as_ref(), value.as_ref()).map(integer),
            Op::IncrBy { key, by } => self.add(key.as_ref(), *by).map(Answer::Integer),
            Op::GetDel { key } => {
                let before = self.copy(key.as_ref())?;
                self.remove(key.as_ref());
                Ok(value(before))
            }
            Op::Del { keys } => {
                Ok(integer(keys.iter().filter(|key| self.remove(key.as_ref())).count()))
            }
            Op::DelIf { key, condition } => {
                let holds = condition.holds(self.get(key.as_ref()));
                Ok(integer(holds && self.remove(key.as_ref())))
            }
            Op::MSet { pairs } => self.put_all(pairs).map(|()| Answer::Ok),
            Op::MSetNx { pairs } => {
                if pairs.iter().any(|(key, _)| self.get(key.as_ref()).is_some()) {
                    return Ok(Answer::Integer(0));
                }
                self.put_all(pairs).map(|()| Answer::Integer(1))
            }
            Op::Index => {
                Ok(integer(self.index.saturating_add(self.keyspace().sharding.index_offset)))
            }
            Op::Watch { db: DATABASES.., .. } => Err(OpError::NoSuchDatabase),
            Op::Watch { db, key } => {
                let (key, keyspace) = (Key::new(*db, key.as_ref(), None), self.keyspace_mut());
                keyspace.watches.add(key.place().position);
                Ok(keyspace.watch_token(&key).map_or(Answer::Nil, Answer::Integer))
            }
            // The leader's stamp is not executed. This one is a client's.
            Op::Stamp(_) => Ok(Answer::Nil),
            _ => unreachable!("a read, or a command"),
        }
    }

    fn set_if<B: AsRef<[u8]>>(
        &mut self,
        key: &B,
        new: &B,
        condition: &Condition<B>,
        get: bool,
        expiry: Expiry,
    ) -> Result<Answer, OpError> {
        let key = key.as_ref();
        let before = if get { self.copy(key)? } else { None };
        let holds = matches!(condition, Condition::Always) || condition.holds(self.get(key));
        if holds {
            self.set(key, new.as_ref(), expiry)?;
        }
        Ok(if holds && !get { Answer::Ok } else { value(before) })
    }

    fn add(&mut self, key: &[u8], by: i64) -> Result<i64, OpError> {
        let old = self.value(key);
        let before = old.map_or(Some(0), |old| parse_integer(old.bytes));
        let after =
            before.ok_or(OpError::NotAnInteger)?.checked_add(by).ok_or(OpError::Overflow)?;
        self.put(
            key,
            itoa::Buffer::new().format(after).as_bytes(),
            old.and_then(|old| old.deadline),
        )?;
        Ok(after)
    }

    fn put_all<B: AsRef<[u8]>>(&mut self, pairs: &[(B, B)]) -> Result<(), OpError> {
        for (key, value) in pairs {
            check_lengths(key.as_ref(), value.as_ref().len())?;
        }
        pairs.iter().try_for_each(|(key, value)| self.put(key.as_ref(), value.as_ref(), None))
    }

    /// Looks at `count` keys from `cursor` on, and at all that share the last one's cursor, which cannot point
    /// between those. Returns the next cursor, and the keys that match.
    fn scan(
        &mut self,
        cursor: u64,
        count: u64,
        pattern: Option<&Pattern>,
    ) -> Result<(u64, Vec<Bytes>), OpError> {
        self.budget.check_seen()?;
        let (mut found, mut last) = (Vec::new(), None);
        if cursor >= CURSOR_MAX {
            return Ok((0, found));
        }
        let (keys, budget) = self.keys_from(cursor << CURSOR_SHIFT);
        for (seen, (place, is_alive)) in (0..).zip(keys) {
            let here = (place.position >> CURSOR_SHIFT) % CURSOR_MAX;
            if seen >= count.max(1) && last != Some(here) {
                return Ok((here, found));
            }
            last = Some(here);
            if budget.matches(pattern, place.key)? && is_alive {
                budget.spend(place.key.len())?;
                found.push(Bytes::from(place.key));
            }
        }
        Ok((0, found))
    }
}

fn value(value: Option<Bytes>) -> Answer {
    value.map_or(Answer::Nil, Answer::Bytes)
}

fn integer(n: impl TryInto<i64>) -> Answer {
    Answer::Integer(n.try_into().unwrap_or(i64::MAX))
}

fn parse_pattern(pattern: &impl AsRef<[u8]>) -> Result<Pattern, OpError> {
    let is_short = pattern.as_ref().len() <= PATTERN_BYTES_MAX;
    is_short.then(|| Pattern::new(pattern.as_ref())).ok_or(OpError::PatternTooLong)
}

/// A decimal number of 64 bits, written the one way Redis takes: no `+`, no spaces, no leading
/// zeros, no `-0`.
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    let canonical = match digits {
        [b'0'] => digits.len() == text.len(),
        [b'1'..=b'9', rest @ ..] => rest.iter().all(u8::is_ascii_digit),
        _ => false,
    };
    // Downwards: there is one more number below 0 than above.
    let below = |sum: i64, digit: &u8| sum.checked_mul(10)?.checked_sub(i64::from(digit - b'0'));
    let negative = if canonical { digits.iter().try_fold(0, below)? } else { return None };
    if digits.len() < text.len() { Some(negative) } else { negative.checked_neg() }
}

#[cfg(test)]
mod tests;
