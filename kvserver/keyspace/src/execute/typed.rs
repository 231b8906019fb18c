//! Executes the *typed* operations: the variants of `Op`, such as `Op::Get`, that have their own fields instead of the
//! arguments of a Redis command. They are the Rust library's API, and existing logs contain them.
//!
//! If a typed operation corresponds to a Redis command, it calls the function in that command's file. A new Redis
//! command needs no new variant, because it is sent as an [`Op::Command`].

use crate::commands::generic::{expire, keys, scan};
use crate::commands::server;
use crate::commands::string::set::SetOptions;
use crate::commands::string::{counter, get, range, set};
use crate::database::Database;
use crate::key::DATABASES;
use crate::key::Kind;
use crate::operation::{Answer, Expiry, Op, OpError, Watched};

/// Executes one operation other than an [`Op::Command`].
pub(super) fn execute<B: AsRef<[u8]>>(
    data: &mut Database<'_>,
    op: &Op<B>,
) -> Result<Answer, OpError> {
    Ok(match op {
        Op::Get { key } => get::read(data, key.as_ref())?.into(),
        Op::MGet { keys } => Answer::List(get::read_many(data, keys)?),
        Op::GetDel { key } => get::read_and_delete(data, key.as_ref())?.into(),
        Op::DelIf { key, condition } => integer(get::delete_if(data, key.as_ref(), condition)?),
        Op::Put { key, value } => set_value(data, key, value, &SetOptions::NONE)?,
        Op::Set { key, value, condition, get } => {
            let options = SetOptions { condition, expiry: Expiry::Never, returns_previous: *get };
            set_value(data, key, value, &options)?
        }
        Op::SetExpiring { key, value, condition, get, expiry } => {
            let options = SetOptions { condition, expiry: *expiry, returns_previous: *get };
            set_value(data, key, value, &options)?
        }
        Op::MSet { pairs } => set::write_many(data, borrowed(pairs)).map(|()| Answer::Ok)?,
        Op::MSetNx { pairs } => integer(set::write_many_if_absent(data, borrowed(pairs))?),
        Op::StrLen { key } => integer(range::length(data, key.as_ref())?),
        Op::Append { key, value } => integer(range::extend(data, key.as_ref(), value.as_ref())?),
        Op::IncrBy { key, by } => integer(counter::add(data, key.as_ref(), *by)?),
        Op::Exists { keys } => integer(keys::count_existing(data, keys)?),
        Op::Del { keys } => integer(keys::delete(data, keys)?),
        Op::TimeToLive { key } => integer(expire::millis_to_live(data, key.as_ref())?),
        Op::DbSize => integer(server::count_keys(data)?),
        Op::Keys { pattern } => {
            let keys = scan::matching_keys(data, pattern.as_ref())?;
            Answer::List(keys.into_iter().map(Some).collect())
        }
        Op::Scan { cursor, count, pattern } | Op::ScanKind { cursor, count, pattern, .. } => {
            let kind =
                if let Op::ScanKind { kind, .. } = op { Kind::from_number(*kind) } else { None };
            let pattern = pattern.as_ref().map(B::as_ref);
            let page = scan::read_page(data, *cursor, *count, pattern, kind)?;
            Answer::Page { cursor: page.cursor, keys: page.keys }
        }
        // In a sharded store, the group's state machine handles this operation itself, so it does not get here.
        Op::Sharded { .. } => Answer::Nil,
        Op::Denied(error) => return Err(*error),
        _ => execute_without_command(data, op)?,
    })
}

/// Executes the typed operations that do not share their implementation with a Redis command.
fn execute_without_command<B: AsRef<[u8]>>(
    data: &mut Database<'_>,
    op: &Op<B>,
) -> Result<Answer, OpError> {
    data.budget.charge_operation()?;
    Ok(match op {
        Op::Expire { key, condition, expiry } => {
            let holds = data.meets(key.as_ref(), condition)?;
            integer(holds && data.expire(key.as_ref(), *expiry)?)
        }
        Op::UpdateLease { receipt, update } => {
            integer(data.keyspace_mut().update_lease(*receipt, *update))
        }
        Op::Index => integer(data.index.saturating_add(data.keyspace().sharding.index_offset)),
        Op::Watch { db: DATABASES.., .. } => return Err(OpError::NoSuchDatabase),
        Op::Watch { db, key } => {
            data.keyspace_mut().watch(*db, key.as_ref()).map_or(Answer::Nil, Answer::Integer)
        }
        Op::IfUnchanged { watched, .. } => {
            let is_unchanged = |watched: &Watched<B>| {
                data.keyspace().watch_token(watched.db, watched.key.as_ref()) == Some(watched.token)
            };
            if watched.iter().all(is_unchanged) { Answer::Ok } else { Answer::Nil }
        }
        // The state machine handles and removes these operations if they are at their expected position in a request.
        // Anywhere else they have no effect.
        Op::Timestamp(_) | Op::RaiseLevel { .. } | Op::Batch(_) | Op::Callers(_) => Answer::Nil,
        _ => unreachable!("the caller executes all other operations"),
    })
}

fn set_value<B: AsRef<[u8]>>(
    data: &mut Database<'_>,
    key: &B,
    value: &B,
    options: &SetOptions<'_, impl AsRef<[u8]>>,
) -> Result<Answer, OpError> {
    let written = set::write(data, key.as_ref(), value.as_ref(), options)?;
    Ok(if written.is_set && !options.returns_previous {
        Answer::Ok
    } else {
        written.previous.into()
    })
}

fn borrowed<B: AsRef<[u8]>>(pairs: &[(B, B)]) -> impl Iterator<Item = (&[u8], &[u8])> + Clone {
    pairs.iter().map(|(key, value)| (key.as_ref(), value.as_ref()))
}

fn integer(number: impl TryInto<i64>) -> Answer {
    Answer::Integer(number.try_into().unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests;
