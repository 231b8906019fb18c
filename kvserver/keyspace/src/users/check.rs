//! Checks whether a user may run a command. The command table says which keys the command reads and writes.

use super::rule::{CommandRule, KeyAccess, Subject};
use super::selector::Selector;
use super::user::User;
use crate::bytes::Bytes;
use crate::commands::error::{CommandError, quoted};
use crate::commands::properties::{Flag, Group, KeyFlag};
use crate::commands::spec::{ReplySize, Spec};
use crate::level::Level;

/// Why a user may not run a command.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Denial {
    /// The kind of object for which the user lacks permission.
    pub denied: Denied,
    /// Its name.
    pub object: Bytes,
    denied_at: DeniedAt,
}

/// Where in the command the denied key or channel is.
///
/// A user can have several sets of permissions (selectors). If several of them deny the same kind of object, the denial
/// with the greatest `DeniedAt` is reported, because it is the most informative.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum DeniedAt {
    /// At this position among the command's keys or channels.
    Position(usize),
    /// After this option of `SORT`.
    SortOption(&'static str),
}

/// The kind of object for which a user can lack permission.
///
/// If several of a user's selectors (sets of permissions) deny a command for different reasons, the reason whose
/// variant is declared last is reported, because it is the most informative.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Denied {
    /// A command.
    Command,
    /// A key.
    Key,
    /// A channel, or a pattern of channels.
    Channel,
}

impl Denied {
    /// The word for it in messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Key => "key",
            Self::Channel => "channel",
        }
    }
}

impl Denial {
    /// The denial of the command with this name.
    pub fn of_command(name: &str) -> Self {
        Self { denied: Denied::Command, object: name.into(), denied_at: DeniedAt::Position(0) }
    }

    /// A sentence that names `user` and the object.
    pub fn describe(&self, user: &User) -> String {
        let verb = if self.denied == Denied::Command { "run" } else { "access" };
        let name = user.name();
        let object = quoted(&self.object);
        format!("User {name} has no permissions to {verb} the '{object}' {}", self.denied.name())
    }

    /// The error for the client. Its text is the same as in Redis, because client libraries use the text to distinguish
    /// the kinds of denial.
    pub fn to_error(&self, user: &User) -> CommandError {
        if let DeniedAt::SortOption(option) = self.denied_at {
            return CommandError::new(format!(
                "{option} option of SORT denied due to insufficient ACL permissions."
            ));
        }
        let message = match self.denied {
            Denied::Command => self.describe(user),
            other => format!("No permissions to access a {}", other.name()),
        };
        CommandError::with_code("NOPERM", message)
    }
}

impl User {
    /// Fails unless the user may run `command` with these `arguments`, which begin with its name.
    pub fn check<H>(&self, command: &Spec<H>, arguments: &[Bytes]) -> Result<(), Denial> {
        if self.is_unrestricted() {
            return Ok(());
        }
        self.check_at(Level::HIGHEST, command, arguments, &mut 0)
    }

    /// Like [`check`](Self::check), with the rules of the feature level `level`. Adds the work of pattern matching to
    /// `comparisons`.
    pub(crate) fn check_at<H>(
        &self,
        level: Level,
        command: &Spec<H>,
        arguments: &[Bytes],
        comparisons: &mut usize,
    ) -> Result<(), Denial> {
        if command.has(Flag::NoAuth) {
            return Ok(());
        }

        let mut most_informative: Option<Denial> = None;
        for selector in self.selectors() {
            let Err(denial) = selector.check(level, command, arguments, comparisons) else {
                return Ok(());
            };
            let rank = |denial: &Denial| (denial.denied, denial.denied_at);
            if most_informative.as_ref().is_none_or(|earlier| rank(&denial) > rank(earlier)) {
                most_informative = Some(denial);
            }
        }
        Err(most_informative.expect("a user has a selector"))
    }

    /// Whether the user may read `key` with some command.
    pub fn may_read(&self, key: &[u8]) -> bool {
        let mut rules = self.selectors().iter().flat_map(|selector| &selector.keys);
        rules.any(|(access, glob)| access.reads && glob.matches(key, &mut 0))
    }

    /// Whether the user may change `key` with some command.
    pub(super) fn may_change(&self, key: &[u8]) -> bool {
        let mut rules = self.selectors().iter().flat_map(|selector| &selector.keys);
        rules.any(|(access, glob)| access.writes && glob.matches(key, &mut 0))
    }

    /// Whether one selector allows both `command` and the channel or the pattern `name`.
    pub fn may_use_channel<H>(&self, command: &Spec<H>, name: &[u8], is_pattern: bool) -> bool {
        self.selectors().iter().any(|selector| {
            selector.check(Level::HIGHEST, command, &[], &mut 0).is_ok()
                && selector.has_channel(name, is_pattern, &mut 0)
        })
    }

    /// Whether the user may get the messages of the channel or the pattern `name`.
    pub fn may_subscribe(&self, name: &[u8], is_pattern: bool) -> bool {
        self.selectors().iter().any(|selector| selector.has_channel(name, is_pattern, &mut 0))
    }
}

impl Selector {
    fn check<H>(
        &self,
        level: Level,
        command: &Spec<H>,
        arguments: &[Bytes],
        comparisons: &mut usize,
    ) -> Result<(), Denial> {
        *comparisons += self.commands.len();
        let last_rule = self.commands.iter().rfind(|rule| rule.applies_to(command, arguments));
        if !last_rule.map_or(self.allows_other_commands, |rule| rule.allows) {
            return Err(Denial::of_command(command.name));
        }

        let deny = |denied, object: &Bytes, denied_at| {
            Err(Denial { denied, object: object.clone(), denied_at })
        };
        if command.group == Group::PubSub {
            let (channels, are_patterns) = channels_in(command, arguments);
            let lacks = |name: &Bytes| !self.has_channel(name, are_patterns, comparisons);
            return match channels.iter().position(lacks) {
                Some(position) => {
                    deny(Denied::Channel, &channels[position], DeniedAt::Position(position))
                }
                None => Ok(()),
            };
        }

        for (position, key) in command.keys_in(arguments).enumerate() {
            let needed = access_of(level, command, position, arguments);
            let mut globs = self.keys.iter().filter(|(access, _)| access.includes(needed));
            if !globs.any(|(_, glob)| glob.matches(key, comparisons)) {
                return deny(Denied::Key, key, DeniedAt::Position(position));
            }
        }

        // The keys that a `SORT` pattern expands to depend on the data, so the user needs read access to all keys.
        let patterns = command.key_patterns_in(arguments);
        match patterns.filter(|&(at, _)| arguments[at].contains(&b'*')).min() {
            Some((at, option)) if !self.has_all_keys(KeyAccess::READ) => {
                let names_option = level.rules().checks_permissions_by_options;
                let denied_at = if names_option {
                    DeniedAt::SortOption(option)
                } else {
                    DeniedAt::Position(at)
                };
                deny(Denied::Key, &arguments[at], denied_at)
            }
            _ => Ok(()),
        }
    }

    /// Whether the selector allows a channel or a channel pattern. As in Redis, a pattern needs the rule `&*` or a rule
    /// with identical text.
    fn has_channel(&self, name: &[u8], is_pattern: bool, comparisons: &mut usize) -> bool {
        self.channels.iter().any(|glob| {
            if is_pattern {
                glob.matches_all() || glob.text.as_bytes() == name
            } else {
                glob.matches(name, comparisons)
            }
        })
    }
}

impl CommandRule {
    fn applies_to<H>(&self, command: &Spec<H>, arguments: &[Bytes]) -> bool {
        let name = match &self.subject {
            Subject::Category(category) => return command.is_in(*category),
            Subject::Name(name) => name.as_str(),
        };
        let is_first_argument = |wanted: &str| {
            arguments.get(1).is_some_and(|first| first.eq_ignore_ascii_case(wanted.as_bytes()))
        };
        name == command.name
            || subcommand_of(name, command.name).is_some()
            || subcommand_of(command.name, name).is_some_and(is_first_argument)
    }
}

/// The part of `name` after `parent|`, if it begins so.
fn subcommand_of<'a>(parent: &str, name: &'a str) -> Option<&'a str> {
    name.strip_prefix(parent)?.strip_prefix('|')
}

/// What `command` does to the key at this position among its keys.
fn access_of<H>(
    level: Level,
    command: &Spec<H>,
    position: usize,
    arguments: &[Bytes],
) -> KeyAccess {
    let only_gets_bits = command.name == "bitfield"
        && !["SET", "INCRBY"].iter().any(|step| command.has_option(arguments, step));
    if only_gets_bits && level.rules().checks_permissions_by_options {
        return KeyAccess::READ;
    }

    let flags = command.flags_of_key(position);
    let returns_value = match command.reply_size {
        ReplySize::ValueWithOption(option) => command.has_option(arguments, option),
        _ => true,
    };
    let changes = [KeyFlag::Update, KeyFlag::Insert, KeyFlag::Delete];
    KeyAccess {
        reads: flags.contains(&KeyFlag::Access) && returns_value,
        writes: changes.iter().any(|flag| flags.contains(flag)),
    }
}

/// The channels for which a pub/sub command needs permission, and whether they are patterns.
fn channels_in<'a, H>(command: &Spec<H>, arguments: &'a [Bytes]) -> (&'a [Bytes], bool) {
    let names = arguments.get(1..).unwrap_or_default();
    match command.name {
        "publish" | "spublish" => (names.get(..1).unwrap_or_default(), false),
        "subscribe" | "ssubscribe" => (names, false),
        "psubscribe" => (names, true),
        _ => (&[], false),
    }
}
