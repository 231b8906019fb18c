//! Makes and applies the seeded logs that pin level 2 and the later levels.
//!
//! `commands` generates the commands, `clients` builds requests from them, and `store` applies the requests. `marks`
//! checks that a log has exercised each case that it is meant to cover. Any change in the first three modules changes
//! the logs, and so their digests. None of the modules reads the command table or uses `Level::HIGHEST`, so adding a
//! feature level does not change the logs.

pub(crate) mod clients;
pub(crate) mod commands;
pub(crate) mod marks;
pub(crate) mod store;
