//! How a command on data is run: what the front end sends for it, and what the state machine does with its words.

use crate::bytes::Bytes;
use crate::commands::plan::{Planned, Refusal, Rest, Shape, wrong_number};
use crate::commands::spec::{Commands, Spec, Words};
use crate::database::Database;
use crate::operation::{Op, VALUE_BYTES_MAX};
use crate::reply::{Protocol, Reply};

/// A reply without a value has no more bytes than this, and than [`WORD_REPLY_BYTES`] for each word of its command.
const SHORT_REPLY_BYTES: usize = 1024;
const WORD_REPLY_BYTES: usize = 16;

/// The room that a request keeps for the reply of a script. A longer reply may find room too.
pub const SCRIPT_REPLY_BYTES: usize = 128 << 10;

/// The reply to a command, or the text of an error.
pub type Replied<T = Reply> = Result<T, Refusal>;

/// What runs a command. The functions get as many words as the table says, the name first.
#[derive(Clone, Copy)]
pub enum Run {
    /// The store, once the function has made an operation of the words.
    Plan(fn(Rest) -> Result<Planned, Refusal>),
    /// A function that changes nothing.
    Read(fn(&mut Call<'_>, &[Bytes]) -> Replied),
    /// A function that may write.
    Write(fn(&mut Call<'_>, &[Bytes]) -> Replied),
    /// A function that runs a script, and is told whether that may write. It encodes the reply itself.
    #[cfg(feature = "scripts")]
    Eval(fn(&mut Call<'_>, &[Bytes], bool) -> Replied<Vec<u8>>),
    /// One of its subcommands.
    Container,
}

/// What a command can use.
pub struct Call<'a> {
    pub data: Database<'a>,
    pub commands: &'static Commands<Run>,
    pub protocol: Protocol,
    /// The steps that the scripts of this request have taken.
    #[cfg(feature = "scripts")]
    pub script_steps: u64,
}

impl Call<'_> {
    /// Runs a command. In a read, it must be one that does not [write](Spec::writes).
    pub fn run(&mut self, spec: &Spec<Run>, words: &[Bytes]) -> Reply {
        let replied = match spec.handler {
            Run::Plan(plan) if spec.takes(words.len()) => plan(Rest::new(words.into()))
                .map(|planned| planned.shape.reply(self.data.execute(&planned.op))),
            Run::Read(run) | Run::Write(run) if spec.takes(words.len()) => run(self, words),
            _ => Err(wrong_number(spec.name)),
        };
        replied.unwrap_or_else(Reply::Error)
    }
}

impl Spec<Run> {
    /// Whether the command must go through the log.
    pub fn writes(&self) -> bool {
        matches!(self.handler, Run::Write(_))
            || self.has_flag("write")
            || matches!(self.name, "eval" | "evalsha")
    }

    /// The operation to send for this command.
    pub fn plan(&self, words: Words, db: u8, protocol: Protocol) -> Result<Planned, Refusal> {
        let values = match self.handler {
            // So no peer has to parse the words again.
            Run::Plan(plan) if db == 0 => return plan(Rest::new(words)),
            Run::Plan(plan) => plan(Rest::new(words.clone()))?.answer_bytes_max,
            _ if self.group == "scripting" => SCRIPT_REPLY_BYTES,
            _ if self.may_reply_with_value() => VALUE_BYTES_MAX,
            _ => 0,
        };
        let answer_bytes_max =
            values.saturating_add(SHORT_REPLY_BYTES + WORD_REPLY_BYTES * words.len());
        let op = Op::Command { db, protocol, writes: self.writes(), words: words.into_vec() };
        Ok(Planned { op, shape: Shape::Plain, answer_bytes_max })
    }

    fn may_reply_with_value(&self) -> bool {
        self.group == "string" || matches!(self.name, "dump" | "randomkey")
    }
}
