//! The cursor with which every command reads its arguments.

use smallvec::SmallVec;

use crate::bytes::Bytes;
use crate::commands::error::CommandError;
use crate::commands::spec::Spec;
use crate::key::DATABASES;
use crate::operation::OpError;

/// A command as the client sent it: its name, then its arguments. The list is stored inline, without a heap allocation,
/// if the command has at most two arguments.
pub type Arguments = SmallVec<Bytes, 3>;

/// Like `Arguments`, but for a command that is being executed. This list is a local variable on the stack, so it can
/// afford to store more arguments inline.
pub(crate) type RunningArguments = SmallVec<Bytes, 12>;

/// The arguments that a command has not read yet.
///
/// Before a command runs, its number of arguments is checked against the arity in the command table. So if an argument
/// is missing later, it can only be the value of an option, and the result is a syntax error.
#[derive(Clone, Debug)]
pub struct Args<'a> {
    command: &'static str,
    rest: &'a [Bytes],
}

impl<'a> Args<'a> {
    /// Creates a cursor at the first argument after the command's name. For a subcommand, such as `ACL SETUSER`, both
    /// names are skipped.
    pub fn new<H>(spec: &Spec<H>, arguments: &'a [Bytes]) -> Self {
        let names = if spec.is_subcommand() { 2 } else { 1 };
        Self::of(spec.name, &arguments[names..])
    }

    /// Creates a cursor at the first element of `rest`. `command` is the command's name, for error messages.
    pub(crate) fn of(command: &'static str, rest: &'a [Bytes]) -> Self {
        Self { command, rest }
    }

    /// The command's name as the command table spells it, for error messages.
    pub fn command(&self) -> &'static str {
        self.command
    }

    /// Takes the next argument.
    pub fn take(&mut self) -> Result<&'a Bytes, CommandError> {
        self.take_optional().ok_or(CommandError::Syntax)
    }

    /// Takes the next argument, if there is one.
    pub fn take_optional(&mut self) -> Option<&'a Bytes> {
        self.rest.split_off_first()
    }

    /// Takes the next `count` arguments.
    pub fn take_many(&mut self, count: usize) -> Result<&'a [Bytes], CommandError> {
        self.rest.split_off(..count).ok_or(CommandError::Syntax)
    }

    /// Takes the next argument, if there is one, and converts it to upper case. The caller can then `match` it against
    /// the names of the command's options.
    pub fn take_keyword(&mut self) -> Option<Vec<u8>> {
        self.take_optional().map(|keyword| keyword.to_ascii_uppercase())
    }

    /// Takes the next argument as an integer.
    pub fn take_integer(&mut self) -> Result<i64, CommandError> {
        integer(self.take()?)
    }

    /// Takes the next argument as the number of a database.
    pub fn take_database(&mut self) -> Result<u8, CommandError> {
        database(self.take()?)
    }

    /// The arguments that have not been taken.
    pub fn rest(&self) -> &'a [Bytes] {
        self.rest
    }

    /// The arguments that have not been taken, two at a time. An odd number is an error.
    pub fn pairs(&self) -> Result<&'a [[Bytes; 2]], CommandError> {
        match self.rest.as_chunks() {
            (pairs, []) => Ok(pairs),
            _ => Err(CommandError::WrongArity(self.command)),
        }
    }

    /// Fails with a syntax error if an argument has not been taken.
    pub fn finish(&self) -> Result<(), CommandError> {
        if self.rest.is_empty() { Ok(()) } else { Err(CommandError::Syntax) }
    }
}

/// An argument as an integer.
pub fn integer(argument: &[u8]) -> Result<i64, CommandError> {
    Ok(parse_integer(argument).ok_or(OpError::NotAnInteger)?)
}

/// An argument as the number of a database.
pub fn database(argument: &[u8]) -> Result<u8, CommandError> {
    match u8::try_from(integer(argument)?) {
        Ok(db @ ..DATABASES) => Ok(db),
        _ => Err(OpError::NoSuchDatabase.into()),
    }
}

/// Parses a decimal number of 64 bits in the one form that Redis accepts: no `+`, no spaces, no
/// leading zeros, no `-0`.
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    // Reject an overlong value without scanning it. Parsing is not charged to the request's work budget, so its cost
    // must not grow with the input.
    if text.len() > "-9223372036854775808".len() {
        return None;
    }

    let digits = text.trim_prefix(b"-");
    let is_negative = digits.len() < text.len();
    let is_canonical = match digits {
        [b'0'] => !is_negative,
        [b'1'..=b'9', rest @ ..] => rest.iter().all(u8::is_ascii_digit),
        _ => false,
    };
    if !is_canonical {
        return None;
    }

    // The sum is built as a negative number, because `i64::MIN` has no positive counterpart.
    let mut negated: i64 = 0;
    for digit in digits {
        negated = negated.checked_mul(10)?.checked_sub(i64::from(digit - b'0'))?;
    }
    if is_negative { Some(negated) } else { negated.checked_neg() }
}
