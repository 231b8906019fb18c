//! Loads the source's function libraries (`FUNCTION LOAD`) into the cluster. Every step is idempotent.

use oarlock_cli::resp::Reply;
use oarlock_keyspace::reply::Writer;
use oarlock_keyspace::{Bytes, Database, Keyspace, Level, Op, Protocol, execute};

use super::files::Files;
use super::report::Report;
use super::server::Server;
use super::target::Target;

const LIST: [&[u8]; 3] = [b"FUNCTION", b"LIST", b"WITHCODE"];

/// Loads the libraries of `files`. Unless `replaces` is set, an existing library of the same name is kept.
pub(super) fn load(
    files: &Files,
    target: &Target,
    replaces: bool,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    let mut session = target.lenient_session();
    for code in &files.libraries {
        let reply = session.execute_one(0, &words_to_load(code, replaces))?;
        if let Some(error) = reply.error()
            && !has_code(&session.execute_one(0, &LIST)?, code)
        {
            leave_out(code, error, report);
        }
    }
    Ok(())
}

/// Reports the libraries of `files` that [`load`] would leave out.
///
/// The cluster is not changed. The libraries are loaded into a temporary in-memory store instead. To detect conflicts,
/// the cluster's existing libraries are loaded there first, if the user has permission to list them.
pub(super) fn check(
    files: &Files,
    target: &Target,
    replaces: bool,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    if files.libraries.is_empty() {
        return Ok(());
    }
    let listed = target.lenient_session().execute_one(0, &LIST)?;
    let obstacle = listed.error().filter(|error| !error.starts_with("NOPERM"));

    let mut scratch = Keyspace::default();
    scratch.raise_level(Level::HIGHEST);
    for code in codes_in(&listed) {
        // The result can be ignored: the cluster accepted this library under the same limits.
        refusal_of(&mut scratch, &words_to_load(code, true));
    }
    for code in files.libraries.iter().filter(|code| !has_code(&listed, code)) {
        let refusal = refusal_of(&mut scratch, &words_to_load(code, replaces));
        if let Some(error) = obstacle.or(refusal.as_deref()) {
            leave_out(code, error, report);
        }
    }
    Ok(())
}

/// Executes a command in `keyspace`, and returns its error.
fn refusal_of(keyspace: &mut Keyspace, words: &[&[u8]]) -> Option<String> {
    let protocol = Protocol::Resp2;
    let words = words.iter().copied().map(Bytes::from).collect();
    let op = Op::Command { db: 0, protocol, writes: true, words };
    let answers = execute(Database::writing(keyspace, 1, None), &[op]);

    let mut reply = Vec::new();
    Writer { out: &mut reply, protocol }.answer(&answers[0]);
    Some(String::from_utf8_lossy(reply.strip_prefix(b"-")?.trim_ascii_end()).into_owned())
}

fn words_to_load(code: &[u8], replaces: bool) -> Vec<&[u8]> {
    let options: &[&[u8]] = if replaces { &[b"REPLACE", code] } else { &[code] };
    [&[&b"FUNCTION"[..], b"LOAD"], options].concat()
}

fn leave_out(code: &[u8], error: &str, report: &Report<'_>) {
    let fix = if error.starts_with("ERR Library '") { "; --replace overwrites it" } else { "" };
    report.leave_out_library(code, format_args!("{error}{fix}"));
}

/// Applies a `FUNCTION` with these `arguments`, which has succeeded at the source.
pub(super) fn follow(
    arguments: &[Bytes],
    target: &Target,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    let arguments: Vec<&[u8]> = arguments.iter().map(AsRef::as_ref).collect();
    let (shown, repeatable) = match arguments[..] {
        [name, .., code] if is(name, "load") => (code, vec![name, b"REPLACE", code]),
        [name, _, policy] if is(policy, "flush") => (name, arguments),
        [name, payload, ..] if is(name, "restore") => (name, vec![name, payload, b"REPLACE"]),
        [name, ..] => (name, arguments),
        [] => return Ok(()),
    };

    let reply = target
        .lenient_session()
        .execute_one(0, &[&[&b"FUNCTION"[..]], &repeatable[..]].concat())?;
    if let Some(error) = reply.error().filter(|error| *error != "ERR Library not found") {
        report.leave_out_library(shown, error);
    }
    Ok(())
}

/// Reports each function library of the `source` that the cluster does not have. That can happen if an earlier run of
/// the import has left the library out.
pub(super) fn compare(
    source: &Server<'_>,
    target: &Target,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    // A source that refuses this command gives a reply without items.
    let theirs = source.connect()?.0.ask("FUNCTION LIST WITHCODE")?;
    if theirs.items().is_empty() {
        return Ok(());
    }
    let ours = target.lenient_session().execute_one(0, &LIST)?;
    // A user may have permission to load libraries, but not to list them.
    if ours.error().is_some_and(|error| error.starts_with("NOPERM")) {
        return Ok(());
    }
    for code in codes_in(&theirs).filter(|code| !has_code(&ours, code)) {
        report.leave_out_library(code, "the cluster does not have this code; use FUNCTION LOAD");
    }
    Ok(())
}

fn has_code(list: &Reply, code: &[u8]) -> bool {
    codes_in(list).any(|listed| listed == code)
}

fn codes_in(list: &Reply) -> impl Iterator<Item = &[u8]> {
    list.items().iter().filter_map(|library| library.field("library_code")?.bytes())
}
