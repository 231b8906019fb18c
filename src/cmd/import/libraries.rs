//! Loads the source's libraries of functions into the cluster. Each step may be repeated.

use oarlock_cli::resp::Reply;
use oarlock_keyspace::Bytes;

use super::files::Files;
use super::report::Report;
use super::server::Server;
use super::target::Target;

/// Loads the libraries of `files`. Unless the import `replaces`, the cluster keeps its own of the same name.
pub(super) fn load(
    files: &Files,
    target: &Target,
    replaces: bool,
    report: &Report<'_>,
) -> anyhow::Result<()> {
    let mut session = target.lenient_session();
    for code in &files.libraries {
        let options: &[&[u8]] = if replaces { &[b"REPLACE", code] } else { &[code] };
        let reply = session.execute_one(0, &[&[&b"FUNCTION"[..], b"LOAD"], options].concat())?;
        let Some(error) = reply.error() else { continue };

        let listed = session.execute_one(0, &[b"FUNCTION", b"LIST", b"WITHCODE"])?;
        if codes_in(&listed).all(|it| it != code.as_slice()) {
            let cure =
                if error.starts_with("ERR Library '") { "; --replace overwrites it" } else { "" };
            report.leave_out_library(code, format_args!("{error}{cure}"));
        }
    }
    Ok(())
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

/// Names the libraries of the `source` that the cluster does not have, as when an earlier run has left them out.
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
    let ours = target.lenient_session().execute_one(0, &[b"FUNCTION", b"LIST", b"WITHCODE"])?;
    // A user may have the right to load libraries, and lack the right to list them.
    if ours.error().is_some_and(|error| error.starts_with("NOPERM")) {
        return Ok(());
    }
    for code in codes_in(&theirs).filter(|code| codes_in(&ours).all(|it| it != *code)) {
        report.leave_out_library(code, "the cluster does not have this code; use FUNCTION LOAD");
    }
    Ok(())
}

fn codes_in(list: &Reply) -> impl Iterator<Item = &[u8]> {
    list.items().iter().filter_map(|library| library.field("library_code")?.bytes())
}
