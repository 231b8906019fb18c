//! Finds the options of stream commands that need a higher feature level than the command itself.

use super::edit::has_reference_policy;
use super::request::Request;
use crate::commands::prelude::*;

/// The lowest feature level that has all the options in `arguments`, which begin with the name of `command`.
///
/// Below that level, the store replies with a syntax error. The front end uses this function to give the real reason.
pub fn level_of_options(command: &'static str, arguments: &[Bytes]) -> Level {
    let after = |skipped: usize| Args::of(command, arguments.get(skipped..).unwrap_or_default());
    let needs_level_five = match command {
        "xadd" | "xtrim" => has_reference_policy(after(2)),
        "xreadgroup" => Request::parse(after(1), Level::HIGHEST.rules())
            .is_ok_and(|request| request.claim_idle_millis.is_some()),
        _ => false,
    };
    if needs_level_five { Level::FIVE } else { Level::ONE }
}
