//! The names that a file of commands needs for its rows and its functions.

pub(crate) use crate::bytes::Bytes;
pub(crate) use crate::commands::args::{Args, database, integer, parse_integer};
pub(crate) use crate::commands::context::{CommandResult, Context, DEFAULTS, DataCommand};
pub(crate) use crate::commands::error::CommandError;
pub(crate) use crate::commands::properties::Flag::*;
pub(crate) use crate::commands::properties::KeyFlag::*;
pub(crate) use crate::commands::properties::{Category, Group};
pub(crate) use crate::commands::routing::{Merge, Routing};
pub(crate) use crate::commands::spec::Arity::{AtLeast, Exactly};
pub(crate) use crate::commands::spec::{Keys, ReplySize};
pub(crate) use crate::commands::waiting::row::{Source, Wait, Waiting};
pub(crate) use crate::database::Database;
pub(crate) use crate::events::EventClass;
pub(crate) use crate::key::Kind;
pub(crate) use crate::level::Level;
pub(crate) use crate::level::costs::Work;
pub(crate) use crate::operation::{Condition, Expiry, Op, OpError};
pub(crate) use crate::reply::{Items, Reply};
