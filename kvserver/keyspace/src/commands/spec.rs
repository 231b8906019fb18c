//! The command table's entry for one command, called its *row*: the metadata that is known before the command runs.
//!
//! The front end, the router of a sharded store, scripts and `COMMAND INFO` all take a data command's properties from
//! its row, instead of recognising the command by name.

use crate::bytes::Bytes;
use crate::commands::error::CommandError;
use crate::commands::properties::{Category, Flag, Group, KeyFlag};
use crate::commands::routing::{Routing, Scope, parse_slot};
use crate::commands::waiting::row::{Wait, Waiting};
use crate::level::Level;
use crate::operation::{Op, OpError};

/// A command's position in its [`Table`](crate::commands::table::Table).
pub type CommandId = u16;

/// Converts a command's name and arguments into a *typed operation*: a dedicated variant of `Op`, such as `Op::Get`. It
/// returns `None` if the command is to be sent as raw arguments instead.
///
/// The function may move arguments out of the slice only if it returns an operation.
pub type ToOperation = fn(&mut [Bytes]) -> Result<Option<Op>, CommandError>;

/// The row of one command, or of one subcommand such as `client|kill`. `H` is the type of its handler.
#[derive(Clone, Copy)]
pub struct Spec<H> {
    /// The name in lower case.
    pub name: &'static str,
    /// One line for `HELP` and `COMMAND DOCS`.
    pub summary: &'static str,
    /// The first version of Redis that had the command.
    pub since: &'static str,
    /// The feature level that introduced the command. At lower levels it is an unknown command, in scripts too.
    pub level: Level,
    /// The command group in Redis's documentation, such as `string` or `hash`. It is unrelated to Raft groups.
    pub group: Group,
    /// How many arguments the command takes.
    pub arity: Arity,
    /// The command's properties, in the order in which `COMMAND INFO` lists them.
    pub flags: &'static [Flag],
    /// The ACL categories that are not already implied by `group` and `flags`.
    pub categories: &'static [Category],
    /// Which arguments are keys.
    pub keys: Keys,
    /// How the command uses its keys.
    pub key_flags: &'static [KeyFlag],
    /// How it uses the keys after the first, if that is different.
    pub later_key_flags: &'static [KeyFlag],
    /// Which groups of a sharded store execute the command.
    pub routing: Routing,
    /// How large the reply can be.
    pub reply_size: ReplySize,
    /// If set, the front end calls this function, and sends the typed [`Op`] that it returns instead of the raw
    /// arguments. Do not add typed operations for new commands. Each row that sets this field has a comment that
    /// explains why.
    pub to_operation: Option<ToOperation>,
    /// For a blocking command, how it waits for data.
    pub waiting: Option<&'static Waiting>,
    /// Executes the command.
    pub handler: H,
    /// Assigned by the table, so rows omit it.
    pub id: CommandId,
}

/// The number of a command's arguments. As in Redis, the command's name counts as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Arity {
    /// This many.
    Exactly(usize),
    /// This many or more.
    AtLeast(usize),
}

/// Where a command's keys are. The command's name has position 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Keys {
    /// The command names no key.
    None,
    /// The keys are at fixed positions.
    Range {
        /// The position of the first key.
        first: usize,
        /// The position of the last key; `None` if keys follow up to the last argument.
        last: Option<usize>,
        /// The distance from one key to the next.
        step: usize,
    },
    /// The argument at this position says how many keys follow it, as in `EVAL`.
    CountedAt(usize),
    /// The first argument is a key, and the second says how many more follow it, as in `ZUNIONSTORE`.
    FirstAndCounted,
    /// Every argument but the last is a key, as in `BLPOP`.
    AllButLast,
    /// As in `XREAD`, the keys are the first half of the arguments that follow the keyword `STREAMS`. The number is the
    /// earliest position that the keyword can have.
    Streams(usize),
    /// The first argument is a key, and so is the value of the last option `STORE`, as in `SORT`.
    FirstAndStored,
    /// As in `GEORADIUS`, the first argument is a key, and so is the value of the last `STORE` or `STOREDIST` option.
    /// The number is the position at which the options begin.
    FirstAndStoredFrom(usize),
    /// The first argument says how many pairs of a key and a value follow it, as in `MSETEX`.
    CountedPairs,
}

impl Keys {
    /// The first argument is the only key.
    pub const FIRST: Self = Self::Range { first: 1, last: Some(1), step: 1 };
    /// The first two arguments are keys.
    pub const FIRST_TWO: Self = Self::Range { first: 1, last: Some(2), step: 1 };
    /// The second argument is the only key, as in a subcommand.
    pub const SECOND: Self = Self::Range { first: 2, last: Some(2), step: 1 };
    /// Every argument is a key.
    pub const ALL: Self = Self::Range { first: 1, last: None, step: 1 };
    /// The arguments are pairs of a key and a value.
    pub const PAIRS: Self = Self::Range { first: 1, last: None, step: 2 };
}

/// The largest reply that a command can have.
///
/// The front end combines the writes of several clients into one request, whose replies share one size limit. It adds a
/// write only while the sum of the maximum reply sizes stays within that limit. If a command's row understates its
/// reply size, another client's command in the same request can therefore fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplySize {
    /// A status, an error, or a number for each argument.
    Short,
    /// One value.
    Value,
    /// One value if the client gives this option, and otherwise a short reply.
    ValueWithOption(&'static str),
    /// One value for each key.
    ValuePerKey,
    /// Elements of a collection.
    ///
    /// Such a reply can be large, but only a little space is reserved for it. That is safe because of the feature
    /// levels at which these commands exist: if a batch runs out of reply space there, a command is postponed instead
    /// of failing.
    Elements,
    /// The fixed amount of space that is reserved for a script's reply.
    Script,
    /// The entire reply limit of a request.
    Unbounded,
}

impl<H> Spec<H> {
    /// The default values for the fields that a row omits.
    pub const fn defaults(handler: H) -> Self {
        Self {
            name: "",
            summary: "",
            since: "",
            level: Level::ONE,
            group: Group::Generic,
            arity: Arity::Exactly(1),
            flags: &[],
            categories: &[],
            keys: Keys::None,
            key_flags: &[],
            later_key_flags: &[],
            routing: Routing::ByKeys,
            reply_size: ReplySize::Short,
            to_operation: None,
            waiting: None,
            handler,
            id: 0,
        }
    }

    /// The same row with another handler.
    pub fn with_handler<G>(&self, handler: G) -> Spec<G> {
        Spec {
            name: self.name,
            summary: self.summary,
            since: self.since,
            level: self.level,
            group: self.group,
            arity: self.arity,
            flags: self.flags,
            categories: self.categories,
            keys: self.keys,
            key_flags: self.key_flags,
            later_key_flags: self.later_key_flags,
            routing: self.routing,
            reply_size: self.reply_size,
            to_operation: self.to_operation,
            waiting: self.waiting,
            handler,
            id: self.id,
        }
    }

    /// Whether the command accepts `count` arguments, its name included.
    pub fn accepts(&self, count: usize) -> bool {
        match self.arity {
            Arity::Exactly(expected) => count == expected,
            Arity::AtLeast(least) => count >= least,
        }
    }

    /// The arity as Redis writes it: a minimum is negative.
    pub fn signed_arity(&self) -> i64 {
        let signed = |count: usize| i64::try_from(count).expect("an arity is small");
        match self.arity {
            Arity::Exactly(count) => signed(count),
            Arity::AtLeast(count) => -signed(count),
        }
    }

    /// Whether the row has this flag.
    pub fn has(&self, flag: Flag) -> bool {
        self.flags.contains(&flag)
    }

    /// Whether the command may change the state, and so must go through the log.
    pub fn writes(&self) -> bool {
        self.has(Flag::Write) || self.has(Flag::MayReplicate)
    }

    /// Whether a store at this feature `level` rejects the command when it is full.
    ///
    /// Normally these are the commands with the flag `denyoom`. At levels where `Rules::can_drain_when_full` is set,
    /// `LMOVE` and its variants are exempt, because a queue worker must still be able to move a job to its list of
    /// active jobs.
    pub fn needs_room_at(&self, level: Level, arguments: &[impl AsRef<[u8]>]) -> bool {
        /// A move may create its destination key, whose name takes space. A move is therefore exempt only if that name
        /// has at most this many bytes.
        const DESTINATION_BYTES_MAX: usize = 256;

        let only_moves = || {
            matches!(self.name, "lmove" | "blmove" | "rpoplpush" | "brpoplpush")
                && arguments.get(2).is_some_and(|key| key.as_ref().len() <= DESTINATION_BYTES_MAX)
        };
        self.has(Flag::DenyOom) && !(level.rules().can_drain_when_full && only_moves())
    }

    /// How the call with these `arguments` blocks, or `None` if it does not block.
    pub(crate) fn wait_of(&self, arguments: &[Bytes]) -> Option<Wait> {
        (self.waiting.filter(|_| self.accepts(arguments.len()))?.parse)(arguments)
    }

    /// Whether this is the row of a subcommand.
    pub fn is_subcommand(&self) -> bool {
        self.name.contains('|')
    }

    /// Whether the command belongs to an ACL category.
    pub fn is_in(&self, category: Category) -> bool {
        let is_implied = match category {
            Category::Keyspace => {
                let is_sort = self.routing == Routing::ByKeysAndPatterns;
                self.group == Group::Generic && !self.has(Flag::NoScript) && !is_sort
            }
            Category::Read => self.has(Flag::ReadOnly) && self.group != Group::Scripting,
            Category::Geo => self.group == Group::Geo,
            Category::Write => self.has(Flag::Write),
            Category::Set => self.group == Group::Set,
            Category::SortedSet => self.group == Group::SortedSet,
            Category::List => self.group == Group::List,
            Category::Hash => self.group == Group::Hash,
            Category::HyperLogLog => self.group == Group::HyperLogLog,
            Category::Stream => self.group == Group::Stream,
            Category::PubSub => self.has(Flag::PubSub),
            Category::Blocking => self.has(Flag::Blocking),
            Category::String => self.group == Group::String,
            Category::Bitmap => self.group == Group::Bitmap,
            Category::Admin | Category::Dangerous => self.has(Flag::Admin),
            Category::Fast => self.has(Flag::Fast),
            Category::Slow => !self.has(Flag::Fast),
            // A command without flags is only a container for subcommands, which have their own categories.
            Category::Connection => self.group == Group::Connection && !self.flags.is_empty(),
            Category::Transaction => self.group == Group::Transactions,
            Category::Scripting => self.group == Group::Scripting,
        };
        is_implied || self.categories.contains(&category)
    }

    /// The keys among `arguments`, which begin with the command's name.
    pub fn keys_in<'a>(
        &self,
        arguments: &'a [Bytes],
    ) -> impl Iterator<Item = &'a Bytes> + use<'a, H> {
        let counted_at = |position: usize| {
            let count = arguments.get(position).and_then(|count| str::from_utf8(count).ok());
            (position + 1, count.and_then(|count| count.parse().ok()).unwrap_or(0), 1)
        };
        let (first, span, step) = match self.keys {
            Keys::None => (0, 0, 1),
            Keys::Range { first, last: Some(last), step } => (first, last + 1 - first, step),
            Keys::Range { first, last: None, step } => (first, usize::MAX, step),
            Keys::CountedAt(position) => counted_at(position),
            Keys::FirstAndCounted => counted_at(2),
            Keys::FirstAndStored => {
                sort_values(arguments, "STORE").last().map_or((0, 0, 1), |at| (at, 1, 1))
            }
            Keys::FirstAndStoredFrom(options) => {
                last_stored(arguments, options).map_or((0, 0, 1), |at| (at, 1, 1))
            }
            Keys::CountedPairs => (2, usize::saturating_mul(counted_at(1).1, 2), 2),
            Keys::AllButLast => (1, arguments.len().saturating_sub(2), 1),
            Keys::Streams(_) => {
                let first = after_streams_keyword(arguments);
                (first, arguments.len().saturating_sub(first) / 2, 1)
            }
        };

        let has_leading = matches!(
            self.keys,
            Keys::FirstAndCounted | Keys::FirstAndStored | Keys::FirstAndStoredFrom(_)
        );
        let leading = arguments.get(1).filter(|_| has_leading);
        leading.into_iter().chain(arguments.iter().skip(first).take(span).step_by(step))
    }

    /// How the command uses the key at this position among its keys.
    pub fn flags_of_key(&self, position: usize) -> &'static [KeyFlag] {
        if position == 0 || self.later_key_flags.is_empty() {
            self.key_flags
        } else {
            self.later_key_flags
        }
    }

    /// Finds the `BY` and `GET` options of a `SORT` command, whose patterns generate key names. Yields the position of
    /// each pattern in `arguments`, together with the option's name. Yields nothing for other commands.
    pub(crate) fn key_patterns_in<'a>(
        &self,
        arguments: &'a [Bytes],
    ) -> impl Iterator<Item = (usize, &'static str)> + use<'a, H> {
        let arguments = if self.routing == Routing::ByKeysAndPatterns { arguments } else { &[] };
        let patterns_of = |option| sort_values(arguments, option).map(move |at| (at, option));
        patterns_of("BY").chain(patterns_of("GET"))
    }

    /// Whether `option` is among the arguments that follow the required ones.
    pub(crate) fn has_option(&self, arguments: &[Bytes], option: &str) -> bool {
        let (Arity::Exactly(required) | Arity::AtLeast(required)) = self.arity;
        let mut optional = arguments.iter().skip(required);
        optional.any(|argument| argument.eq_ignore_ascii_case(option.as_bytes()))
    }

    /// The Raft groups that must execute the command in a sharded store, or the error if a sharded store rejects it.
    pub(crate) fn scope(&self, db: u8, arguments: &[Bytes]) -> Result<Scope, OpError> {
        match self.routing {
            Routing::Settings => Ok(Scope::Settings),
            _ if db != 0 => Err(OpError::NeedsOneGroup),
            Routing::OneGroupOnly => Err(OpError::NeedsOneGroup),
            Routing::OneGroupOnlyWithOption(option) if self.has_option(arguments, option) => {
                Err(OpError::NeedsOneGroup)
            }
            Routing::ByKeys | Routing::OneGroupOnlyWithOption(_) => {
                Scope::from_keys(self.keys_in(arguments))
            }
            Routing::ByKeysAndPatterns => {
                let scope = Scope::from_keys(self.keys_in(arguments))?;
                let mut patterns = self.key_patterns_in(arguments).map(|(at, _)| &arguments[at]);
                patterns.try_for_each(|pattern| scope.check_pattern(pattern)).map(|()| scope)
            }
            // If the slot number is invalid, the command may go to any Raft group, which then replies with the error.
            Routing::BySlot => {
                Ok(arguments.get(2).and_then(|it| parse_slot(it)).map_or(Scope::Any, Scope::Slot))
            }
            Routing::AllKeys(_) | Routing::AllKeysAsOperation => Ok(Scope::AllKeys),
            Routing::AllScripts(_) => Ok(Scope::AllScripts),
        }
    }
}

/// The position after the keyword `STREAMS` in `XREAD` or `XREADGROUP`. The arguments of `GROUP` are skipped, because a
/// consumer group or a consumer may itself be named `STREAMS`.
fn after_streams_keyword(arguments: &[Bytes]) -> usize {
    let mut position = 1;
    while let Some(option) = arguments.get(position) {
        position += if option.eq_ignore_ascii_case(b"GROUP") { 3 } else { 1 };
        if option.eq_ignore_ascii_case(b"STREAMS") {
            break;
        }
    }
    position
}

/// Finds the last `STORE` or `STOREDIST` option at or after the position `first`, and returns the position of its
/// destination key.
fn last_stored(arguments: &[Bytes], first: usize) -> Option<usize> {
    let stores = |at: &usize| {
        ["STORE", "STOREDIST"]
            .iter()
            .any(|name| arguments[*at].eq_ignore_ascii_case(name.as_bytes()))
    };
    let mut positions = first..arguments.len();
    std::iter::from_fn(|| positions.find(stores).and_then(|_| positions.next())).last()
}

/// The positions of the values of one option of `SORT`: of `BY`, `GET` or `STORE`.
fn sort_values(arguments: &[Bytes], option: &'static str) -> impl Iterator<Item = usize> {
    let is = |at: usize, name: &str| arguments[at].eq_ignore_ascii_case(name.as_bytes());
    let mut positions = 2..arguments.len();
    std::iter::from_fn(move || {
        loop {
            let at =
                positions.find(|at| ["BY", "GET", "STORE"].iter().any(|name| is(*at, name)))?;
            let value = positions.next()?;
            if is(at, option) {
                return Some(value);
            }
        }
    })
}
