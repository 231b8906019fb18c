//! Converts Redis's string commands into *typed operations*, and the results of those operations back into Redis
//! replies. A typed operation is a dedicated variant of `Op`, such as `Op::Del`, whereas `Op::Command` carries the raw
//! arguments of any command.
//!
//! A program that embeds Oarlock and supplies its own store may match on typed operations, for example to forbid
//! deletes. Such a store must receive `DEL` as an [`Op::Del`]. Oarlock's own stores accept a command's raw arguments,
//! and do not need this module.

use crate::bytes::Bytes;
use crate::commands::DATA_COMMANDS;
use crate::commands::args::Args;
use crate::commands::context::CommandResult;
use crate::commands::generic::expire::seconds_to_live;
use crate::commands::string::counter::negated;
use crate::commands::string::get::parse_delete_condition;
use crate::commands::string::set::parse_options;
use crate::commands::time::TimeForm;
use crate::operation::{Answer, Condition, Expiry, Op, Protocol};
use crate::reply::Writer;

/// Remembers which Redis command `make_typed` has replaced, and the client's protocol version. Both are needed to
/// convert the typed operation's result into the reply that the client expects.
#[derive(Clone, Copy, Debug)]
pub struct ReplyForm {
    /// The command's name as the command table spells it.
    command: &'static str,
    protocol: Protocol,
}

/// If `op` is a well-formed Redis command in database 0 and an equivalent typed operation exists, replaces `op` with
/// that operation. Returns `None` if `op` is left unchanged.
///
/// `TYPE` is not converted, because no typed operation returns the type of a key.
pub fn make_typed(op: &mut Op) -> Option<ReplyForm> {
    let Op::Command { db: 0, protocol, words, .. } = &*op else { return None };
    let command = DATA_COMMANDS.resolve(words).ok().filter(|it| it.accepts(words.len()))?;

    // A malformed command stays as it is, and the state machine replies with its error.
    let typed = typed_operation(Args::new(command, words)).ok()??;
    if op.is_read() && !typed.is_read() {
        return None;
    }
    let form = ReplyForm { command: command.name, protocol: *protocol };
    *op = typed;
    Some(form)
}

fn typed_operation(mut args: Args<'_>) -> CommandResult<Option<Op>> {
    let command = args.command();
    let all = args.clone();
    let keys = || all.rest().to_vec();
    let pairs = || -> CommandResult<_> {
        Ok(all.pairs()?.iter().map(|[key, value]| (key.clone(), value.clone())).collect())
    };
    let Some(key) = args.take_optional().cloned() else { return Ok(None) };

    Ok(Some(match command {
        "mget" => Op::MGet { keys: keys() },
        "strlen" => Op::StrLen { key },
        "exists" | "touch" => Op::Exists { keys: keys() },
        "ttl" | "pttl" => Op::TimeToLive { key },
        "set" => typed_set(key, args)?,
        "setnx" => {
            Op::Set { key, value: args.take()?.clone(), condition: Condition::Absent, get: false }
        }
        "getset" => {
            Op::Set { key, value: args.take()?.clone(), condition: Condition::Always, get: true }
        }
        "setex" => typed_set_with_time_to_live(key, args, TimeForm::Seconds)?,
        "psetex" => typed_set_with_time_to_live(key, args, TimeForm::Millis)?,
        "mset" => Op::MSet { pairs: pairs()? },
        "msetnx" => Op::MSetNx { pairs: pairs()? },
        "append" => Op::Append { key, value: args.take()?.clone() },
        "incr" => Op::IncrBy { key, by: 1 },
        "decr" => Op::IncrBy { key, by: -1 },
        "incrby" => Op::IncrBy { key, by: args.take_integer()? },
        "decrby" => Op::IncrBy { key, by: negated(args.take_integer()?)? },
        "getdel" => Op::GetDel { key },
        "del" | "unlink" => Op::Del { keys: keys() },
        "delex" => Op::DelIf { key, condition: owned(&parse_delete_condition(args)?) },
        "delifeq" => Op::DelIf { key, condition: Condition::Equals(args.take()?.clone()) },
        _ => return Ok(None),
    }))
}

fn typed_set(key: Bytes, mut args: Args<'_>) -> CommandResult<Op> {
    let value = args.take()?.clone();
    let options = parse_options(args)?;
    let condition = owned(&options.condition);
    let get = options.returns_previous;

    Ok(match options.expiry {
        Expiry::Never => Op::Set { key, value, condition, get },
        expiry => Op::SetExpiring { key, value, condition, get, expiry },
    })
}

fn typed_set_with_time_to_live(
    key: Bytes,
    mut args: Args<'_>,
    form: TimeForm,
) -> CommandResult<Op> {
    let expiry = form.parse_positive(args.take()?, args.command())?;
    let value = args.take()?.clone();
    Ok(Op::SetExpiring { key, value, condition: Condition::Always, get: false, expiry })
}

fn owned(condition: &Condition<&Bytes>) -> Condition {
    match *condition {
        Condition::Always => Condition::Always,
        Condition::Absent => Condition::Absent,
        Condition::Present => Condition::Present,
        Condition::Equals(value) => Condition::Equals(value.clone()),
        Condition::Differs(value) => Condition::Differs(value.clone()),
    }
}

impl ReplyForm {
    /// Converts the `answer` to the typed operation into the reply that the original command would have produced.
    pub fn reply_to(self, answer: &Answer) -> Answer {
        let mut encoded = Vec::new();
        let mut writer = Writer { out: &mut encoded, protocol: self.protocol };
        match (self.command, answer) {
            // An error is not encoded as a Redis reply, because the front end inspects some errors and acts on them.
            (_, Answer::Error(_)) => return answer.clone(),
            ("setnx", Answer::Ok) => writer.integer(1),
            ("setnx", Answer::Nil) => writer.integer(0),
            ("ttl", Answer::Integer(millis)) => writer.integer(seconds_to_live(*millis)),
            _ => writer.answer(answer),
        }
        Answer::Reply(encoded.into())
    }
}
