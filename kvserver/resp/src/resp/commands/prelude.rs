//! The names that a file of commands needs for its rows and its functions.

pub(super) use oarlock_keyspace::commands::Arity::{AtLeast, Exactly};
pub(super) use oarlock_keyspace::commands::Flag::*;
pub(super) use oarlock_keyspace::commands::{Args, Category, CommandError, CommandResult, Group};
pub(super) use oarlock_keyspace::reply::Reply;

pub(super) use super::context::Handler::{Local, Unqueued};
pub(super) use super::context::{Command, Context, DEFAULTS};
