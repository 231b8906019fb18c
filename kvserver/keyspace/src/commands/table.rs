//! The command table, which finds a command's row from the arguments that a client sent.

use crate::bytes::Bytes;
use crate::commands::error::{CommandError, QUOTED_BYTES_MAX, quoted};
use crate::commands::spec::{CommandId, Spec};
use crate::level::Level;

/// The size of the hash table. It is several times the number of commands, so that most lookups need one probe.
const SLOTS: usize = 4096;

/// A set of command rows. They are sorted by name, so a command's subcommands directly follow it.
pub struct Table<H> {
    rows: Vec<Spec<H>>,
    /// A hash table from names to row ids, with linear probing. Each id is stored in the first slot that was free in
    /// the probe sequence of its name (see [`slots_of`]).
    slots: Box<[Option<CommandId>; SLOTS]>,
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

        let mut slots = Box::new([None; SLOTS]);
        for row in &rows {
            let free = slots_of(row.name.as_bytes()).find(|slot| slots[*slot].is_none());
            slots[free.expect("there are fewer commands than slots")] = Some(row.id);
        }
        Self { rows, slots }
    }

    /// All rows, in the order of their ids.
    pub fn rows(&self) -> &[Spec<H>] {
        &self.rows
    }

    /// The row with this name, ignoring case. A subcommand's name is `command|subcommand`.
    pub fn find(&self, name: &[u8]) -> Option<&Spec<H>> {
        let mut rows =
            slots_of(name).map_while(|slot| Some(&self.rows[usize::from(self.slots[slot]?)]));
        let is_same = |(wanted, known): (&u8, u8)| wanted.to_ascii_lowercase() == known;
        rows.find(|row| {
            row.name.len() == name.len() && name.iter().zip(row.name.bytes()).all(is_same)
        })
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

/// The probe sequence for `name`. It visits all slots of the hash table, starting at the name's hash. The hash ignores
/// case, and covers the name's length and its first 16 bytes.
fn slots_of(name: &[u8]) -> impl Iterator<Item = usize> {
    const HASHED_BYTES_MAX: usize = 16;
    const LOWER_CASE_BIT: u8 = 0x20;

    let beginning =
        name.iter().take(HASHED_BYTES_MAX).map(|byte| usize::from(byte | LOWER_CASE_BIT));
    let first = beginning.fold(name.len(), |hash, byte| hash.wrapping_mul(31).wrapping_add(byte));
    (0..SLOTS).map(move |nth| first.wrapping_add(nth) % SLOTS)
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
