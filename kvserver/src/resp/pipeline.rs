//! A client's pipeline: commands on data that came together are executed as one request to the store.
//!
//! Its commands execute in order and are answered in order, and each fails alone. The limit on the size of a
//! request's answers does not show: a request that writes holds no more than surely fits, and one that only
//! reads is asked again from the first command that did not fit.

use std::time::Duration;

use oarlock_keyspace::commands::plan::{Planned, Shape, error_of};
use oarlock_keyspace::reply::Writer;
use oarlock_keyspace::{ANSWER_BYTES_MAX, Answer, Op, OpError};
use smallvec::SmallVec;

use super::server_state::Stats;

/// Operations of one client: one, mostly, and then not worth memory of their own.
pub(super) type Ops = SmallVec<[Op; 1]>;

/// The most operations of a request that is put together from several commands.
pub(super) const COMMANDS_MAX: usize = 1024;

/// A request that is put together from several commands has no more bytes than this.
pub(super) const BYTES_MAX: usize = 1 << 20;

/// Operations to be executed together, in order.
#[derive(Debug)]
pub(super) struct StoreRequest {
    pub(super) ops: Ops,
    /// About how many bytes they have.
    pub(super) bytes: usize,
    /// The most bytes that their answers may have. It matters only if other clients' operations share the request.
    pub(super) answer_bytes_max: usize,
    pub(super) sharing: Sharing,
    /// Whether the client relies on their being one atomic step.
    pub(super) is_transaction: bool,
}

/// Which other operations may share a request with a [`StoreRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sharing {
    /// Others that only read, whatever their answers: the store is asked again for those that do not fit.
    Reads,
    /// Others that write, as long as all answers surely fit.
    Writes,
    /// None.
    None,
}

/// So many reads in front of a write go as a request of their own: then they stay out of the log.
const READS_WORTH_A_REQUEST: usize = 8;

/// Commands that are understood, but not yet executed.
#[derive(Debug, Default)]
pub(super) struct Pipeline {
    ops: Ops,
    shapes: Shapes,
    bytes: usize,
    answer_bytes_max: usize,
    writes: bool,
}

type Shapes = SmallVec<[Expected; 8]>;

/// What an answer is for.
#[derive(Clone, Copy, Debug)]
struct Expected {
    /// The command's [`Spec::id`](oarlock_keyspace::commands::spec::Spec::id).
    command: u8,
    shape: Shape,
    /// The client wants no reply.
    muted: bool,
}

impl Pipeline {
    /// Whether `planned`, of about `bytes`, may join the commands that are here.
    pub(super) fn has_room_for(&self, planned: &Planned, bytes: usize) -> bool {
        if self.ops.is_empty() {
            return true;
        }
        let begins_to_write = !self.writes && !planned.op.is_read();
        if begins_to_write && self.ops.len() >= READS_WORTH_A_REQUEST {
            return false;
        }
        let answer_bytes = self.answer_bytes_max.saturating_add(planned.answer_bytes_max);
        let answers_fit = answer_bytes <= ANSWER_BYTES_MAX;
        let only_reads = !self.writes && planned.op.is_read();
        self.ops.len() < COMMANDS_MAX
            && self.bytes + bytes <= BYTES_MAX
            && (only_reads || answers_fit)
    }

    /// Adds a command.
    pub(super) fn push(&mut self, command: u8, planned: Planned, bytes: usize, muted: bool) {
        let Planned { op, shape, answer_bytes_max } = planned;
        self.bytes += bytes;
        self.answer_bytes_max = self.answer_bytes_max.saturating_add(answer_bytes_max);
        self.writes |= !op.is_read();
        self.ops.push(op);
        self.shapes.push(Expected { command, shape, muted });
    }

    /// How much they take, in bytes, about.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether nothing waits to be executed.
    pub(super) fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// The request for all commands here, and what its answers are for.
    pub(super) fn ask(&mut self) -> Option<(StoreRequest, AskedPipeline)> {
        let Self { ops, shapes, writes, bytes, answer_bytes_max } = std::mem::take(self);
        if ops.is_empty() {
            return None;
        }
        let sharing = if writes { Sharing::Writes } else { Sharing::Reads };
        // Only reads may have to be asked again.
        let kept = if writes { Ops::new() } else { ops.clone() };
        let ask = StoreRequest { ops, bytes, answer_bytes_max, sharing, is_transaction: false };
        Some((ask, AskedPipeline { kept, shapes, alone: false }))
    }
}

/// Commands that are being executed.
#[derive(Debug)]
pub(super) struct AskedPipeline {
    /// The operations, if they only read.
    kept: Ops,
    shapes: Shapes,
    /// No other answers count towards the limit.
    alone: bool,
}

impl AskedPipeline {
    /// Writes the replies to commands that took so long. What did not fit is to be asked again.
    pub(super) fn answer(
        mut self,
        result: Result<&[Answer], &str>,
        took: Duration,
        stats: &Stats,
        writer: &mut Writer<'_>,
    ) -> Option<(StoreRequest, Self)> {
        let answers = match result {
            Ok(answers) => answers,
            Err(error) => {
                for expected in &self.shapes {
                    stats.count_call(expected.command, took, Some(error));
                    if !expected.muted {
                        writer.error(error);
                    }
                }
                return None;
            }
        };
        let fitting = self.fitting(answers);
        for (answer, expected) in answers[..fitting].iter().zip(self.shapes.drain(..fitting)) {
            stats.count_call(expected.command, took, error_of(answer));
            if !expected.muted {
                expected.shape.write(answer, writer);
            }
        }
        if self.shapes.is_empty() {
            return None;
        }
        let kept: Ops = self.kept.drain(fitting..).collect();
        let (ops, sharing) = (kept.clone(), Sharing::None);
        let ask =
            StoreRequest { ops, bytes: 0, answer_bytes_max: 0, sharing, is_transaction: false };
        Some((ask, Self { kept, shapes: self.shapes, alone: true }))
    }

    /// How many of the answers are final: if other operations shared the request, or were in front, the first
    /// that did not fit may fit when it is asked again.
    fn fitting(&self, answers: &[Answer]) -> usize {
        if self.kept.is_empty() {
            return answers.len();
        }
        let surely = usize::from(self.alone);
        let first = answers[surely..].iter().position(did_not_fit);
        first.map_or(answers.len(), |first| surely + first)
    }
}

fn did_not_fit(answer: &Answer) -> bool {
    *answer == Answer::Error(OpError::AnswerTooLarge)
}
