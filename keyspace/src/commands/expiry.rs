//! The commands that set and tell when a key expires, and the time.

use crate::bytes::Bytes;
use crate::commands::call::{Call, Replied};
use crate::commands::plan::{SYNTAX, TimeForm, integer};
use crate::commands::spec::shown;
use crate::operation::Expiry;
use crate::reply::Reply;

/// `EXPIRE`, `PEXPIRE`, `EXPIREAT` and `PEXPIREAT`: `key time [NX | XX | GT | LT]`.
pub(crate) fn expire(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let mut given = [false; 4];
    for option in &words[3..] {
        let known =
            [b"NX", b"XX", b"GT", b"LT"].iter().position(|it| option.eq_ignore_ascii_case(*it));
        given[known.ok_or_else(|| format!("ERR Unsupported option {}", shown(option)))?] = true;
    }
    let [nx, xx, gt, lt] = given;
    if nx && (xx || gt || lt) {
        return Err("ERR NX and XX, GT or LT options at the same time are not compatible".into());
    }
    if gt && lt {
        return Err("ERR GT and LT options at the same time are not compatible".into());
    }
    let (name, key) = (shown(&words[0]).to_lowercase(), &words[1]);
    let form = TimeForm { is_millis: name.starts_with('p'), is_absolute: name.ends_with("at") };
    let expiry = form.expiry(integer(&words[2])?, &name)?;
    let holds = match [Expiry::Keep, expiry].map(|expiry| call.data.deadline_for(key, expiry)) {
        [None, _] => !xx && !gt,
        [old, new] => !nx && (!gt || new > old) && (!lt || new < old),
    };
    Ok(Reply::count(holds && call.data.expire(key, expiry)?))
}

pub(crate) fn persist(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let expires = call.data.deadline_for(&words[1], Expiry::Keep).is_some();
    Ok(Reply::count(expires && call.data.expire(&words[1], Expiry::Never)?))
}

/// `GETEX key [EX seconds | PX milliseconds | EXAT time | PXAT time | PERSIST]`.
pub(crate) fn getex(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let time = match &words[2..] {
        [] => None,
        [option] if option.eq_ignore_ascii_case(b"PERSIST") => None,
        [option, time] => Some((TimeForm::of(&option.to_ascii_uppercase()).ok_or(SYNTAX)?, time)),
        _ => return Err(SYNTAX.into()),
    };
    let Some(value) = call.data.copy(&words[1])? else { return Ok(Reply::Null) };
    if let Some((form, time)) = time {
        call.data.set(&words[1], &value, form.positive(time, "getex")?)?;
    } else if words.len() > 2 {
        persist(call, words)?;
    }
    Ok(Reply::bulk(value))
}

/// `EXPIRETIME` and `PEXPIRETIME`.
pub(crate) fn expiretime(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let Some(value) = call.data.value(&words[1]) else { return Ok(Reply::Integer(-2)) };
    let Some(deadline) = value.deadline else { return Ok(Reply::Integer(-1)) };
    let millis = call.data.clock.unix_millis_of(deadline);
    let is_millis = words[0].eq_ignore_ascii_case(b"PEXPIRETIME");
    Ok(Reply::count(if is_millis { millis } else { millis.saturating_add(500) / 1000 }))
}

pub(crate) fn time(call: &mut Call<'_>, _: &[Bytes]) -> Replied {
    let micros = call.data.clock.unix_micros();
    let parts = [micros / 1_000_000, micros % 1_000_000];
    Ok(Reply::Array(parts.map(|part| Reply::bulk(part.to_string())).into()))
}
