//! A table of commands, in which a command's row is found by the arguments that a client sent.

use crate::bytes::Bytes;
use crate::commands::error::{CommandError, QUOTED_BYTES_MAX, quoted};
use crate::commands::spec::{CommandId, Spec};
use crate::level::Level;

/// The rows of some commands. They are sorted by name, so the subcommands of a command follow it.
pub struct Table<H> {
    rows: Vec<Spec<H>>,
    /// The [`head_of`] each row's name. A search compares these numbers, and then one name.
    heads: Vec<u64>,
}

impl<H> Table<H> {
    /// Sorts `rows`, and gives each its [`id`](Spec::id).
    ///
    /// # Panics
    ///
    /// If two rows have the same name, or a name is not in lower case.
    pub fn new(rows: impl IntoIterator<Item = Spec<H>>) -> Self {
        let mut rows: Vec<Spec<H>> = rows.into_iter().collect();
        rows.sort_by_key(|row| row.name);

        let mut previous = "";
        for (position, row) in rows.iter_mut().enumerate() {
            assert!(row.name != previous, "two commands have the name {previous:?}");
            assert!(row.name == row.name.to_lowercase(), "{:?} is not in lower case", row.name);
            previous = row.name;
            row.id = CommandId::try_from(position).expect("there are fewer commands than ids");
        }

        let heads = rows.iter().map(|row| head_of(row.name.as_bytes())).collect();
        Self { rows, heads }
    }

    /// All rows, in the order of their ids.
    pub fn rows(&self) -> &[Spec<H>] {
        &self.rows
    }

    /// The row with this name, in any case of letters. A subcommand's name is `command|subcommand`.
    pub fn find(&self, name: &[u8]) -> Option<&Spec<H>> {
        let head = head_of(name);
        let first = self.heads.partition_point(|other| *other < head);
        let count = self.heads[first..].iter().take_while(|other| **other == head).count();
        let candidates = &self.rows[first..first + count];
        candidates.iter().find(|row| row.name.as_bytes().eq_ignore_ascii_case(name))
    }

    /// Like [`find`](Self::find), among the commands that `level` has.
    pub fn find_at(&self, level: Level, name: &[u8]) -> Option<&Spec<H>> {
        self.find(name).filter(|row| row.level <= level)
    }

    /// The rows of a command's subcommands.
    pub fn subcommands(&self, command: &Spec<H>) -> &[Spec<H>] {
        let is_subcommand = |row: &&Spec<H>| {
            row.name.as_bytes().get(command.name.len()) == Some(&b'|')
                && row.name.starts_with(command.name)
        };
        let following = &self.rows[usize::from(command.id) + 1..];
        &following[..following.iter().take_while(is_subcommand).count()]
    }

    /// The row of the command or subcommand that `arguments` begin with.
    pub fn resolve(&self, arguments: &[Bytes]) -> Result<&Spec<H>, CommandError> {
        self.resolve_at(Level::HIGHEST, arguments)
    }

    /// Like [`resolve`](Self::resolve). A command of a level above `level` is unknown.
    pub fn resolve_at(&self, level: Level, arguments: &[Bytes]) -> Result<&Spec<H>, CommandError> {
        let Some((name, rest)) = arguments.split_first() else {
            return Err(CommandError::new("a command needs a name"));
        };
        let Some(command) = self.find_at(level, name).filter(|row| !row.is_subcommand()) else {
            return Err(unknown_command(name, rest));
        };

        let subcommands = self.subcommands(command);
        let Some(wanted) = rest.first().filter(|_| !subcommands.is_empty()) else {
            return Ok(command);
        };
        let prefix_len = command.name.len() + "|".len();
        let is_wanted =
            |row: &&Spec<H>| row.name.as_bytes()[prefix_len..].eq_ignore_ascii_case(wanted);
        subcommands.iter().find(is_wanted).filter(|row| row.level <= level).ok_or_else(|| {
            let command = command.name.to_uppercase();
            let wanted = quoted(wanted);
            CommandError::new(format!("unknown subcommand '{wanted}'. Try {command} HELP."))
        })
    }
}

/// The first eight bytes of `name` in lower case, as a number that sorts as they do.
fn head_of(name: &[u8]) -> u64 {
    let shifts = (0..u64::BITS).step_by(8).rev();
    let bytes = name.iter().map(u8::to_ascii_lowercase);
    bytes.zip(shifts).fold(0, |head, (byte, shift)| head | u64::from(byte) << shift)
}

/// The error for an unknown command. It has Redis's form, since clients look for that text.
fn unknown_command(name: &[u8], arguments: &[Bytes]) -> CommandError {
    let mut listed = String::new();
    for argument in arguments {
        if listed.len() >= QUOTED_BYTES_MAX {
            break;
        }
        let room = QUOTED_BYTES_MAX - listed.len();
        listed.extend(["'", &quoted(&argument[..argument.len().min(room)]), "' "]);
    }

    let name = quoted(name);
    CommandError::new(format!("unknown command '{name}', with args beginning with: {listed}"))
}

#[cfg(test)]
mod tests {
    use crate::commands::DATA_COMMANDS;

    #[test]
    fn a_row_is_found_by_its_whole_name_in_any_case() {
        let found = |name: &str| DATA_COMMANDS.find(name.as_bytes()).map(|row| row.name);
        for row in DATA_COMMANDS.rows() {
            assert_eq!(found(&row.name.to_uppercase()), Some(row.name));
            assert_eq!(found(&format!("{}\0", row.name)), None);
            assert_ne!(found(&row.name[..row.name.len() - 1]), Some(row.name));
        }
    }
}
