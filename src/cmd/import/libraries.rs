//! Loads the source's libraries of functions into the cluster. Each step may be repeated.

use oarlock_cli::resp::Reply;
use oarlock_keyspace::Bytes;

use super::files::Files;
use super::report::Report;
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
        let is_same =
            |library: &Reply| library.field("library_code").and_then(Reply::bytes) == Some(code);
        if !listed.items().iter().any(is_same) {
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
