//! Parses the rules of `ACL SETUSER`. Errors use Redis's wording.

use super::password::PasswordHash;
use crate::commands::properties::Category;

pub(crate) const SYNTAX_ERROR: &str = "Syntax error";
pub(crate) const UNKNOWN_NAME: &str = "Unknown command or category name in ACL";

const BAD_HASH: &str = "The password hash must be exactly 64 characters and contain only lowercase \
                        hexadecimal characters";

/// One change to a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    On,
    Off,
    AddPassword(PasswordHash),
    RemovePassword(PasswordHash),
    AnyPassword,
    ResetPasswords,
    /// Makes the user like a new one.
    Reset,
    /// A change to the user's first selector.
    Permission(Permission),
    /// An additional selector, in parentheses.
    AddSelector(Vec<Permission>),
    ClearSelectors,
    /// A rule without effect: an empty one, `sanitize-payload` or `skip-sanitize-payload`. In Redis the last two
    /// control the validation of `RESTORE` payloads, which is always on in Oarlock.
    Ignored,
}

/// One change to a selector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Permission {
    AllCommands(bool),
    Command(CommandRule),
    Keys(KeyAccess, String),
    ResetKeys,
    Channels(String),
    ResetChannels,
}

/// Allows or forbids some commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CommandRule {
    pub(crate) allows: bool,
    pub(crate) subject: Subject,
}

/// The commands that a rule applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    Category(Category),
    /// A command with all its subcommands, or `command|first-argument`.
    Name(String),
}

/// What a command does to a key, or what a pattern lets it do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyAccess {
    pub(crate) reads: bool,
    pub(crate) writes: bool,
}

impl KeyAccess {
    pub(crate) const READ: Self = Self { reads: true, writes: false };
    pub(crate) const ALL: Self = Self { reads: true, writes: true };

    pub(crate) fn includes(self, other: Self) -> bool {
        (self.reads || !other.reads) && (self.writes || !other.writes)
    }
}

impl Rule {
    /// Parses one rule. Passwords must already have been replaced by their hashes.
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        let hash = |digits| PasswordHash::parse(digits).ok_or(BAD_HASH);
        Ok(match (text.to_ascii_lowercase().as_str(), text.split_at_checked(1)) {
            ("on", _) => Self::On,
            ("off", _) => Self::Off,
            ("nopass", _) => Self::AnyPassword,
            ("resetpass", _) => Self::ResetPasswords,
            ("reset", _) => Self::Reset,
            ("clearselectors", _) => Self::ClearSelectors,
            ("" | "sanitize-payload" | "skip-sanitize-payload", _) => Self::Ignored,
            (_, Some(("#", digits))) => Self::AddPassword(hash(digits)?),
            (_, Some(("!", digits))) => Self::RemovePassword(hash(digits)?),
            (_, Some(("(", rest))) => Self::parse_selector(rest)?,
            _ => Self::Permission(Permission::parse(text)?),
        })
    }

    /// Parses what follows the opening parenthesis.
    fn parse_selector(text: &str) -> Result<Self, &'static str> {
        let words = text.strip_suffix(')').ok_or("Unmatched parenthesis in acl selector")?;
        // Refuse a word that ends with `)`. A user is stored as text, and when that text is parsed again, such a word
        // would end the selector early.
        let parse = |word: &str| {
            if word.ends_with(')') { Err(SYNTAX_ERROR) } else { Permission::parse(word) }
        };
        words.split_whitespace().map(parse).collect::<Result<_, _>>().map(Self::AddSelector)
    }
}

impl Permission {
    fn parse(text: &str) -> Result<Self, &'static str> {
        if !is_word(text) {
            return Err(SYNTAX_ERROR);
        }
        Ok(match (text.to_ascii_lowercase().as_str(), text.split_at_checked(1)) {
            ("allcommands" | "+@all", _) => Self::AllCommands(true),
            ("nocommands" | "-@all", _) => Self::AllCommands(false),
            ("allkeys", _) => Self::Keys(KeyAccess::ALL, "*".to_owned()),
            ("resetkeys", _) => Self::ResetKeys,
            ("allchannels", _) => Self::Channels("*".to_owned()),
            ("resetchannels", _) => Self::ResetChannels,
            (_, Some(("~", pattern))) => Self::Keys(KeyAccess::ALL, pattern.to_owned()),
            (_, Some(("%", rest))) => Self::parse_key_access(rest)?,
            (_, Some(("&", pattern))) => Self::Channels(pattern.to_owned()),
            (lower, Some((sign @ ("+" | "-"), _))) => Self::Command(CommandRule {
                allows: sign == "+",
                subject: Subject::parse(&lower[1..])?,
            }),
            _ => return Err(SYNTAX_ERROR),
        })
    }

    /// Parses `R~pattern`, `W~pattern` or `RW~pattern`.
    fn parse_key_access(text: &str) -> Result<Self, &'static str> {
        let (letters, pattern) = text.split_once('~').ok_or(SYNTAX_ERROR)?;
        let letters = letters.to_ascii_uppercase();
        if !matches!(letters.as_str(), "R" | "W" | "RW" | "WR") {
            return Err(SYNTAX_ERROR);
        }
        let access = KeyAccess { reads: letters.contains('R'), writes: letters.contains('W') };
        Ok(Self::Keys(access, pattern.to_owned()))
    }
}

impl Subject {
    /// Parses a category or a command name. The state machine does not know the front end's commands, so it accepts any
    /// well-formed command name.
    fn parse(name: &str) -> Result<Self, &'static str> {
        if name.starts_with('@') {
            let category = Category::ALL.iter().find(|category| category.name() == name);
            return category.copied().map(Self::Category).ok_or(UNKNOWN_NAME);
        }

        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
        let is_part = |part: &str| !part.is_empty() && part.bytes().all(is_allowed);
        name.splitn(2, '|').all(is_part).then(|| Self::Name(name.to_owned())).ok_or(UNKNOWN_NAME)
    }
}

/// Whether `text` can be one word of a user's space-separated record.
pub(crate) fn is_word(text: &str) -> bool {
    !text.contains(|letter: char| letter.is_whitespace() || letter.is_control())
}

/// Joins the words of each selector, which a client may send as several arguments.
pub(crate) fn join_selectors<'a>(words: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let mut rules: Vec<String> = Vec::new();
    for word in words {
        match rules.last_mut() {
            Some(open) if open.starts_with('(') && !open.ends_with(')') => open.extend([" ", word]),
            _ => rules.push(word.to_owned()),
        }
    }
    rules
}
