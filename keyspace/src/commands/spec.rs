//! What is known of a command before it runs, and how it is found by its words.

use std::borrow::Cow;

use smallvec::SmallVec;

use crate::bytes::Bytes;

/// An error shows no more bytes of a client's words than this.
const SHOWN_MAX: usize = 128;

/// A command: its name, and its arguments. Most have no more than two, and take no memory for the list.
pub type Words = SmallVec<[Bytes; 3]>;

/// One command, or one subcommand such as `client|kill`. `H` says what executes it.
#[derive(Clone)]
pub struct Spec<H> {
    /// Its position among [`Commands`].
    pub id: u8,
    /// In lower case.
    pub name: &'static str,
    /// How many words it has, its name included; if negative, at least so many.
    pub arity: i64,
    /// Its flags in Redis's terms, separated by blanks; then categories that do not follow from the flags, with an `@`.
    pub flags: &'static str,
    /// Which words are keys: the first, the last (from the end, if negative), and the step.
    pub keys: (i64, i64, i64),
    /// How it uses its keys, in Redis's terms.
    pub key_flags: &'static str,
    /// The chapter of the manual it belongs to.
    pub group: &'static str,
    /// The version of Redis that had it first.
    pub since: &'static str,
    pub summary: &'static str,
    pub handler: H,
}

impl<H> Spec<H> {
    /// The same command with another handler.
    pub fn with<G>(&self, handler: G) -> Spec<G> {
        let Self { id, name, arity, flags, keys, key_flags, group, since, summary, .. } = *self;
        Spec { id, name, arity, flags, keys, key_flags, group, since, summary, handler }
    }

    /// Whether the command may have `count` words.
    pub fn takes(&self, count: usize) -> bool {
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        if self.arity < 0 { count >= -self.arity } else { count == self.arity }
    }

    pub fn has_flag(&self, wanted: &str) -> bool {
        self.flags.split(' ').any(|flag| flag == wanted)
    }

    pub fn is_subcommand(&self) -> bool {
        self.name.contains('|')
    }

    /// The keys among the words of this command.
    pub fn keys_in<'a>(&self, words: &'a [Bytes]) -> impl Iterator<Item = &'a Bytes> + use<'a, H> {
        // A script says in its third word how many keys follow.
        let count = words.get(2).filter(|_| self.has_flag("movablekeys"));
        let count = count.and_then(|count| str::from_utf8(count).ok()?.parse().ok());
        let declared = words.iter().skip(3).take(count.unwrap_or(0));
        self.key_positions(words.len()).map(|at| &words[at]).chain(declared)
    }

    /// The positions of the keys in a command of `count` words; empty if it has none.
    pub fn key_positions(&self, count: usize) -> impl Iterator<Item = usize> + use<H> {
        let (first, last, step) = self.keys;
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        let last = if last < 0 { count + last } else { last.min(count - 1) };
        let positions = std::iter::successors(Some(first), move |at| Some(at + step));
        let positions = positions.take_while(move |at| first > 0 && *at <= last);
        positions.filter_map(|at| usize::try_from(at).ok())
    }
}

/// All commands, sorted by name.
pub struct Commands<H>(pub Vec<Spec<H>>);

impl<H> Commands<H> {
    pub fn new(mut specs: Vec<Spec<H>>) -> Self {
        // Subcommands follow their command.
        specs.sort_by_key(|spec| spec.name);
        Self(specs.into_iter().zip(0..).map(|(spec, id)| Spec { id, ..spec }).collect())
    }

    /// The command or subcommand of this name, in any case of letters.
    pub fn find(&self, name: &[u8]) -> Option<&Spec<H>> {
        let name = name.iter().map(u8::to_ascii_lowercase);
        let at = self.0.binary_search_by(|spec| spec.name.bytes().cmp(name.clone())).ok()?;
        Some(&self.0[at])
    }

    /// The subcommands of a command.
    pub fn subcommands(&self, of: &Spec<H>) -> &[Spec<H>] {
        let rest = &self.0[usize::from(of.id) + 1..];
        let is_of = |spec: &Spec<H>| {
            spec.name.strip_prefix(of.name).is_some_and(|rest| rest.starts_with('|'))
        };
        &rest[..rest.iter().take_while(|spec| is_of(spec)).count()]
    }

    /// The command or subcommand that `words` name. An error is the reply to a command that is not known.
    pub fn resolve(&self, words: &[Bytes]) -> Result<&Spec<H>, String> {
        let found = self
            .find(words.first().ok_or("ERR a command needs a name")?)
            .filter(|spec| !spec.is_subcommand());
        let spec = found.ok_or_else(|| unknown_command(words))?;
        let (subcommands, Some(wanted)) = (self.subcommands(spec), words.get(1)) else {
            return Ok(spec);
        };
        if subcommands.is_empty() {
            return Ok(spec);
        }
        let is_wanted = |sub: &&Spec<H>| {
            sub.name.as_bytes()[spec.name.len() + 1..].eq_ignore_ascii_case(wanted)
        };
        subcommands.iter().find(is_wanted).ok_or_else(|| {
            let shown = shown(wanted);
            format!("ERR unknown subcommand '{shown}'. Try {} HELP.", spec.name.to_uppercase())
        })
    }
}

/// Name, arity, flags, keys, how the keys are used, group, first version of Redis; handler and summary.
#[macro_export]
macro_rules! table {
    ($($name:literal $arity:literal [$flags:literal] $keys:tt [$key_flags:literal] $group:ident $since:literal
       $handler:expr, $summary:literal)*) => {
        &[$($crate::commands::spec::Spec {
            id: 0,
            name: $name,
            arity: $arity,
            flags: $flags,
            keys: $keys,
            key_flags: $key_flags,
            group: stringify!($group),
            since: $since,
            summary: $summary,
            handler: $handler,
        }),*]
    };
}

pub use table;

/// The beginning of a word, for an error.
pub fn shown(word: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&word[..word.len().min(SHOWN_MAX)])
}

/// The usual text, which clients look for: with the beginnings of the arguments.
fn unknown_command(words: &[Bytes]) -> String {
    let show =
        |word: &[u8], max| String::from_utf8_lossy(&word[..word.len().min(max)]).into_owned();
    let mut arguments = String::new();
    for word in &words[1..] {
        if arguments.len() >= SHOWN_MAX {
            break;
        }
        let shown = show(word, SHOWN_MAX - arguments.len());
        arguments.extend(["'", &shown, "' "]);
    }
    let name = show(&words[0], SHOWN_MAX);
    format!("ERR unknown command '{name}', with args beginning with: {arguments}")
}
