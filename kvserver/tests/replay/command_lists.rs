//! A released level has exactly the commands that it had in its release.
//!
//! The generated replay logs cannot check this, because they contain only commands that existed when they were written.
//! It matters because of scripts: a script that called an unknown command got an error, and must get the same error
//! when a newer build replays it.

use oarlock_keyspace::commands::DATA_COMMANDS;
use oarlock_kvserver::Level;

use crate::transcript::Transcript;

/// The number of supported commands that `level` has introduced, and a digest of their names.
fn commands_introduced_by(level: Level) -> String {
    let rows = DATA_COMMANDS.rows().iter().filter(|row| row.level == level && row.is_supported());
    let names: Vec<&str> = rows.map(|row| row.name).collect();

    let mut transcript = Transcript::default();
    transcript.note(&names.join(" "));
    format!("{} {:08x}", names.len(), transcript.digest())
}

#[test]
fn no_command_is_added_to_a_released_level_or_removed_from_it() {
    let levels = [Level::ONE, Level::TWO, Level::THREE, Level::FOUR, Level::FIVE];
    assert_eq!(
        levels.map(commands_introduced_by),
        ["73 760d8930", "133 84ec12a3", "34 813776bd", "0 32d70693", "2 54204fc0"],
        "a new command needs a level that has not been released; see \"Give a change its level\" in CONTRIBUTING.md"
    );
}
