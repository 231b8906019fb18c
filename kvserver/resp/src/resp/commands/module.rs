//! `MODULE LIST`, by which tools look for extensions. Oarlock loads none.

use super::command::help;
use super::prelude::*;

const MODULE: Command = Command { since: "4.0.0", group: Group::Server, ..DEFAULTS };

pub(super) static COMMANDS: &[Command] = &[
    Command { name: "module", summary: "Tells about modules", arity: AtLeast(2), ..MODULE },
    Command {
        name: "module|help",
        summary: "Returns this text",
        arity: Exactly(2),
        flags: &[Loading, Stale],
        handler: Local(help),
        ..MODULE
    },
    Command {
        name: "module|list",
        summary: "Returns an empty list, since no module can be loaded",
        arity: Exactly(2),
        flags: &[Admin, NoScript],
        handler: Local(|_, _| Ok(Reply::Array(Vec::new()))),
        ..MODULE
    },
];
