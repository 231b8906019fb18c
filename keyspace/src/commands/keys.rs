//! The commands on keys whatever they hold, and on whole databases.

use std::mem::replace;

use crate::bytes::Bytes;
use crate::commands::call::{Call, Replied};
use crate::commands::plan::{Refusal, SYNTAX, database};
use crate::database::Database;
use crate::execute::parse_integer;
use crate::key::{DATABASES, SPACE_BITS, hash};
use crate::reply::Reply;

const SAME: &str = "ERR source and destination objects are the same";

/// `SWAPDB` moves every key while other commands wait, so it takes no more keys and bytes than this.
const SWAPPED_KEYS_MAX: u64 = 10_000;
const SWAPPED_BYTES_MAX: u64 = 32 << 20;

/// `RANDOMKEY` chooses among so many neighbours, so that the gaps between keys hardly matter.
const NEIGHBOURS: usize = 16;

/// Does something in another database.
fn within<T>(data: &mut Database<'_>, db: u8, f: impl FnOnce(&mut Database<'_>) -> T) -> T {
    let selected = replace(&mut data.db, db);
    let result = f(data);
    data.db = selected;
    result
}

/// Copies the key `from` to the key `to` of the database `db`; whether it did.
fn copy_to(
    data: &mut Database<'_>,
    from: &[u8],
    (db, to): (u8, &[u8]),
    replaces: bool,
) -> Result<bool, Refusal> {
    if db == data.db && from == to {
        return Err(SAME.into());
    }
    let Some((value, deadline)) = data.duplicate(from)? else { return Ok(false) };
    within(data, db, |data| {
        let is_free = replaces || data.get(to).is_none();
        if is_free {
            data.put(to, &value, deadline)?;
        }
        Ok(is_free)
    })
}

/// `RENAME` and `RENAMENX`.
pub(crate) fn rename(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let (from, to, data) = (&words[1], &words[2], &mut call.data);
    let replaces = words[0].eq_ignore_ascii_case(b"RENAME");
    data.get(from).ok_or("ERR no such key")?;
    let is_done = from != to && copy_to(data, from, (data.db, to), replaces)? && data.remove(from);
    Ok(if replaces { Reply::ok() } else { Reply::count(is_done) })
}

/// `COPY source destination [DB db] [REPLACE]`.
pub(crate) fn copy(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let (mut db, mut replaces, mut options) = (call.data.db, false, words[3..].iter());
    while let Some(option) = options.next() {
        match option.to_ascii_uppercase().as_slice() {
            b"DB" => db = database(options.next().ok_or(SYNTAX)?)?,
            b"REPLACE" => replaces = true,
            _ => return Err(SYNTAX.into()),
        }
    }
    copy_to(&mut call.data, &words[1], (db, &words[2]), replaces).map(Reply::count)
}

/// `MOVE key db`.
pub(crate) fn move_key(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let (key, db) = (&words[1], database(&words[2])?);
    Ok(Reply::count(copy_to(&mut call.data, key, (db, key), false)? && call.data.remove(key)))
}

pub(crate) fn randomkey(call: &mut Call<'_>, _: &[Bytes]) -> Replied {
    let data = &mut call.data;
    let seed = [data.clock.unix_micros(), data.index, data.budget.seen as u64];
    let (random, mut found) = (hash(seed.map(u64::to_le_bytes).as_flattened()), Vec::new());
    for offset in [random >> SPACE_BITS, 0] {
        let (mut keys, budget) = data.keys_from(offset);
        while found.len() < NEIGHBOURS
            && let Some((place, is_alive)) = keys.next()
        {
            if budget.matches(None, place.key)? && is_alive {
                found.push(Reply::bulk(place.key));
            }
        }
    }
    Ok(random
        .checked_rem(found.len() as u64)
        .map_or(Reply::Null, |n| found.swap_remove(n as usize)))
}

/// `FLUSHDB` and `FLUSHALL`: `[SYNC | ASYNC]`.
pub(crate) fn flush(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    match &words[1..] {
        [] => {}
        [how] if matches!(&*how.to_ascii_uppercase(), b"SYNC" | b"ASYNC") => {}
        _ => return Err(SYNTAX.into()),
    }
    if words[0].eq_ignore_ascii_case(b"FLUSHDB") {
        call.data.clear();
    } else {
        (0..DATABASES).for_each(|db| call.data.keyspace_mut().clear(db));
    }
    Ok(Reply::ok())
}

pub(crate) fn swapdb(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    parse_integer(&words[1]).ok_or("ERR invalid first DB index")?;
    parse_integer(&words[2]).ok_or("ERR invalid second DB index")?;
    let (first, second, data) = (database(&words[1])?, database(&words[2])?, &mut call.data);
    if first == second {
        return Ok(Reply::ok());
    }
    let totals = data.keyspace().tree.totals();
    let (len, bytes) =
        (totals[first].len + totals[second].len, totals[first].bytes + totals[second].bytes);
    if len > SWAPPED_KEYS_MAX || bytes > SWAPPED_BYTES_MAX {
        return Err(format!(
            "ERR SWAPDB takes at most {SWAPPED_KEYS_MAX} keys of {SWAPPED_BYTES_MAX} bytes; use SCAN and MOVE"
        ));
    }
    data.budget.work((bytes + 1024 * len) as usize)?;
    let take_all = |data: &mut Database<'_>| {
        let keys: Vec<Bytes> = data.keys_from(0).0.map(|(place, _)| place.key.into()).collect();
        let all: Vec<_> = keys
            .into_iter()
            .filter_map(|key| data.value(&key).map(|it| (it.bytes.to_vec(), it.deadline, key)))
            .collect();
        data.clear();
        all
    };
    let taken = [first, second].map(|db| within(data, db, take_all));
    for (db, all) in [second, first].into_iter().zip(taken) {
        for (value, deadline, key) in all {
            within(data, db, |data| data.put(&key, &value, deadline))?;
        }
    }
    Ok(Reply::ok())
}

/// `OBJECT ENCODING | REFCOUNT | IDLETIME | FREQ key`: what Redis would say of a value that has just been set.
pub(crate) fn object(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let Some(value) = call.data.get(&words[2]) else { return Ok(Reply::Null) };
    match words[1].to_ascii_uppercase().as_slice() {
        b"ENCODING" if parse_integer(value).is_some() => Ok(Reply::bulk("int")),
        b"ENCODING" => Ok(Reply::bulk(if value.len() <= 44 { "embstr" } else { "raw" })),
        b"REFCOUNT" => Ok(Reply::Integer(1)),
        b"IDLETIME" => Ok(Reply::Integer(0)),
        _ => {
            Err("ERR An LFU maxmemory policy is not selected, access frequency not tracked.".into())
        }
    }
}
