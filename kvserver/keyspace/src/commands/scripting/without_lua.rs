//! Replaces `run` in a build without the Cargo feature `scripts`.
//!
//! The front end of such a build rejects scripts, and its state machine stops at a log entry that contains one. These
//! functions are therefore called only for a read-only script that another node has forwarded, because a read has no
//! log entry.

use crate::commands::prelude::*;
use crate::libraries::Library;

pub(super) enum Access {
    ReadOnly,
    ReadWrite,
}

pub(super) fn from_source(_: &mut Context<'_>, _: Args<'_>, _: Access) -> CommandResult {
    Err(unsupported())
}

pub(super) fn from_hash(_: &mut Context<'_>, _: Args<'_>, _: Access) -> CommandResult {
    Err(unsupported())
}

pub(super) fn check_and_hash(_: &mut Context<'_>, _: &[u8]) -> CommandResult<String> {
    Err(unsupported())
}

pub(super) fn from_library(_: &mut Context<'_>, _: Args<'_>, _: Access) -> CommandResult {
    Err(unsupported())
}

pub(super) fn load_library(_: &mut Context<'_>, _: &[u8]) -> CommandResult<Library> {
    Err(unsupported())
}

pub(super) fn restore_library(_: &mut Context<'_>, _: &[u8]) -> CommandResult<Library> {
    Err(unsupported())
}

fn unsupported() -> CommandError {
    CommandError::new("this node was built without the feature `scripts`")
}
