//! `EVAL` and `SCRIPT`. Every peer runs a script when it applies the entry; `oarlock-lua` makes the results equal.
//!
//! A script that fails keeps the writes that it has made, as in Redis. A script that exceeds a limit is rolled back.

mod cache;
mod host;
mod replies;

use oarlock_lua::{self as lua, STEPS_MAX, Script};

use crate::budget::Budget;
use crate::bytes::Bytes;
use crate::commands::call::Run::{self, Container, Eval, Read, Write};
use crate::commands::call::{Call, Replied, SCRIPT_REPLY_BYTES};
use crate::commands::plan::{Refusal, integer};
use crate::commands::scope::Scope;
use crate::commands::spec::{Spec, table};
use crate::key::hash;
use crate::operation::{ANSWER_BYTES_MAX, OpError};
use crate::reply::{Reply, Writer};
use cache::Origin;
use host::Host;

/// The steps of all scripts of one request. Beyond them each script still gets [`STEPS_MIN`], so that the short scripts of
/// other clients do not fail behind endless ones.
const REQUEST_STEPS_MAX: u64 = 4 * STEPS_MAX;
const STEPS_MIN: u64 = 10_000;

const OUT_OF_STEPS: &str =
    "TRYAGAIN other scripts of the same batch took too many steps; nothing was done";

const OUT_OF_ROOM: &str =
    "TRYAGAIN other replies of the same batch took too much room; nothing was done";

pub(super) static TABLE: &[Spec<Run>] = table! {
    "eval" -3 ["noscript stale movablekeys"] (0, 0, 0) ["RW access update"] scripting "2.6.0"
        Eval(eval), "Runs a Lua script as one atomic step"
    "eval_ro" -3 ["readonly noscript stale movablekeys"] (0, 0, 0) ["RO access"] scripting "7.0.0"
        Eval(eval), "Runs a Lua script that only reads, outside the log"
    "evalsha" -3 ["noscript stale movablekeys"] (0, 0, 0) ["RW access update"] scripting "2.6.0"
        Eval(evalsha), "Runs the script that has this SHA-1"
    "evalsha_ro" -3 ["readonly noscript stale movablekeys"] (0, 0, 0) ["RO access"] scripting "7.0.0"
        Eval(evalsha), "Runs the script that has this SHA-1 and only reads, outside the log"
    "script" -2 [""] (0, 0, 0) [""] scripting "2.6.0"
        Container, "Commands about the scripts that the cluster keeps"
    "script|exists" -3 ["noscript"] (0, 0, 0) [""] scripting "2.6.0"
        Read(exists), "Tells for each SHA-1 whether its script is kept"
    "script|flush" -2 ["noscript"] (0, 0, 0) [""] scripting "2.6.0"
        Write(flush), "Forgets all scripts"
    "script|kill" 2 ["noscript"] (0, 0, 0) [""] scripting "2.6.0"
        Read(kill), "Never needed: a script ends at its limit of steps"
    "script|load" 3 ["noscript stale"] (0, 0, 0) [""] scripting "2.6.0"
        Write(load), "Keeps a script, and returns its SHA-1"
};

/// `script numkeys [key …] [argument …]`.
fn eval(call: &mut Call<'_>, words: &[Bytes], writes: bool) -> Replied<Vec<u8>> {
    let input = input(call, words)?;
    let script = compile(call, &words[1])?;
    if writes {
        cache::insert(&mut call.data, script.hash(), &words[1], Origin::Eval);
    }
    run(call, &script, input, writes)
}

/// `sha1 numkeys [key …] [argument …]`.
fn evalsha(call: &mut Call<'_>, words: &[Bytes], writes: bool) -> Replied<Vec<u8>> {
    let input = input(call, words)?;
    let source =
        cache::get(&call.data, &words[1]).ok_or("NOSCRIPT No matching script. Please use EVAL.")?;
    check_steps(call, source)?;
    let script = Script::new(source)?;
    run(call, &script, input, writes)
}

fn load(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let script = compile(call, &words[2])?;
    call.script_steps += Script::compile_steps(&words[2]);
    cache::insert(&mut call.data, script.hash(), &words[2], Origin::Load);
    Ok(Reply::bulk(script.hash()))
}

fn exists(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let exists = |hash: &Bytes| Reply::Integer(cache::get(&call.data, hash).is_some().into());
    Ok(Reply::Array(words[2..].iter().map(exists).collect()))
}

fn flush(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    match &words[2..] {
        [] => {}
        [mode] if mode.eq_ignore_ascii_case(b"sync") || mode.eq_ignore_ascii_case(b"async") => {}
        _ => return Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into()),
    }
    cache::clear(&mut call.data);
    Ok(Reply::ok())
}

fn kill(_: &mut Call<'_>, _: &[Bytes]) -> Replied {
    Err("NOTBUSY No scripts in execution right now.".into())
}

fn steps_left(call: &Call<'_>) -> u64 {
    REQUEST_STEPS_MAX.saturating_sub(call.script_steps).clamp(STEPS_MIN, STEPS_MAX)
}

/// Refuses a source for whose compiling the request has no steps left.
fn check_steps(call: &Call<'_>, source: &[u8]) -> Result<(), Refusal> {
    let left = steps_left(call);
    let is_short =
        left < STEPS_MAX && (left < source.len() as u64 || left < Script::compile_steps(source));
    if is_short { Err(OUT_OF_STEPS.into()) } else { Ok(()) }
}

fn compile(call: &mut Call<'_>, source: &[u8]) -> Result<Script, Refusal> {
    check_steps(call, source)?;
    Script::new(source)
        .inspect_err(|_| call.script_steps += Script::compile_steps(source).min(STEPS_MAX))
}

fn input<'a>(call: &Call<'_>, words: &'a [Bytes]) -> Result<lua::Call<'a, Bytes>, Refusal> {
    let count =
        usize::try_from(integer(&words[2])?).map_err(|_| "ERR Number of keys can't be negative")?;
    let (keys, arguments) = words[3..]
        .split_at_checked(count)
        .ok_or("ERR Number of keys can't be greater than number of args")?;
    // The steps tell the scripts of one request apart.
    let seed = [call.data.index, call.data.clock.unix_micros(), call.script_steps];
    let mut input =
        lua::Call::new(keys, arguments, hash(seed.map(u64::to_le_bytes).as_flattened()));
    input.steps = steps_left(call);
    Ok(input)
}

fn run(
    call: &mut Call<'_>,
    script: &Script,
    input: lua::Call<'_, Bytes>,
    writes: bool,
) -> Replied<Vec<u8>> {
    if !writes && script.declares_writes() == Some(true) {
        call.script_steps += script.steps();
        return Err("ERR Can not execute a script with write flag using *_ro command.".into());
    }
    let (steps, protocol) = (input.steps, call.protocol);
    if let Some(keyspace) = call.data.writable() {
        keyspace.tree.begin();
    }
    let may_write = script.declares_writes().unwrap_or(writes);
    let is_sharded = call.data.keyspace().sharding.is_on;
    let scope = is_sharded.then(|| Scope::of_keys(input.keys).unwrap_or(Scope::Any));
    let mut host = Host { call, may_write, is_over_budget: false, scope };
    let outcome = script.run(input, &mut host);
    let is_over_budget = host.is_over_budget;
    call.script_steps += outcome.steps;
    let result = match outcome.reply {
        Ok(reply) => {
            let mut out = Vec::new();
            replies::write(&reply, &mut Writer { out: &mut out, protocol });
            check_room(call, out.len()).map(|()| out)
        }
        Err(_) if is_over_budget => Err(OpError::AnswerTooLarge.into()),
        Err(lua::Exceeded::Steps) if steps < STEPS_MAX => Err(OUT_OF_STEPS.into()),
        Err(limit) => Err(format!(
            "ERR {limit}; nothing was done. Do less in one call. script: {}",
            script.hash()
        )),
    };
    match call.data.writable() {
        Some(keyspace) if result.is_ok() => keyspace.tree.commit(),
        Some(keyspace) => keyspace.tree.roll_back(),
        None => {}
    }
    result
}

/// Replies beyond their reserved room share one half of the request's, so that the other half stays for other clients.
fn check_room(call: &Call<'_>, len: usize) -> Result<(), Refusal> {
    let kept = if len > SCRIPT_REPLY_BYTES { ANSWER_BYTES_MAX / 2 } else { 0 };
    call.data.budget.clone().spend(kept + len).map_err(|too_large| {
        let fits_alone = Budget::default().spend(kept + len).is_ok();
        // The front end itself asks again for a read that was too large.
        if fits_alone && call.data.index > 0 { OUT_OF_ROOM.into() } else { too_large.into() }
    })
}

#[cfg(test)]
mod tests;
