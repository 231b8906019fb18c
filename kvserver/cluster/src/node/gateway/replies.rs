//! Limits the size of a reply to a gateway, so that it fits in the memory of both the gateway and this node.

use std::cmp::Reverse;
use std::sync::Arc;

use oarlock_keyspace::Protocol;
use oarlock_keyspace::commands::CommandError;
use oarlock_keyspace::reply::Reply;
use oarlock_kvserver::resp::{Forwarder, ReplyBudget};
use oarlock_kvserver::sharding::FeedBatch;
use oarlock_kvserver::{Answer, Answers, KvReply, OpError, Refused};
use oarlock_rpc::codec;

use super::requests::AnswerForm;
use crate::node::messages::ShardOutput;

/// The limits that apply to the reply to one request.
pub(super) struct ReplyLimit {
    pub(super) budget: Arc<ReplyBudget>,
    pub(super) gateway: Forwarder,
    /// The longest reply that the gateway can accept.
    pub(super) bytes_max: usize,
    pub(super) is_repeatable: bool,
    pub(super) form: AnswerForm,
}

impl ReplyLimit {
    /// Encodes the reply with `answers`.
    ///
    /// If the reply is too long for the gateway, the results that do not fit become errors. Only if that is not enough
    /// is the whole reply replaced by `Forgotten`, which says that the results are not available.
    ///
    /// If this node lacks the memory to queue the reply, a read gets `Superseded`, which makes the gateway retry. The
    /// reply to a write is always queued.
    pub(super) fn encode(&self, answers: Answers) -> Option<Vec<u8>> {
        let reply = KvReply::Answers(answers);
        let mut encoded = codec::encode(&reply).ok()?;
        if let KvReply::Answers(answers) = reply
            && encoded.len() > self.bytes_max
        {
            if !self.is_repeatable {
                log::warn!(
                    target: "CLNT",
                    "a write was executed, but its reply of {} bytes exceeds the {} bytes that its gateway accepts (a \
                     quarter of the gateway's memory); raise the gateway's --memory, or store smaller values",
                    encoded.len(),
                    self.bytes_max
                );
            }
            let excess_bytes = encoded.len() - self.bytes_max;
            drop(encoded);
            let shorter = self.shorten(&answers, excess_bytes);
            let reply = shorter.map_or(KvReply::Refused(Refused::Forgotten), KvReply::Answers);
            encoded = codec::encode(&reply).ok()?;
        }

        if self.budget.admit_reply(self.gateway, encoded.len(), self.is_repeatable) {
            Some(encoded)
        } else {
            codec::encode(&KvReply::Superseded).ok()
        }
    }

    /// Replaces results by errors, in a reply that is `excess_bytes` too long.
    fn shorten(&self, answers: &[Answer], excess_bytes: usize) -> Option<Answers> {
        let fit = |answers: &[Answer]| {
            if self.is_repeatable {
                Some(refuse_excess(answers, self.bytes_max))
            } else {
                drop_longest(answers, excess_bytes, self.bytes_max)
            }
        };
        let ([Answer::Bytes(output)], AnswerForm::Shard | AnswerForm::Broadcast) =
            (answers, self.form)
        else {
            return fit(answers);
        };
        let output = match codec::decode(output).ok()? {
            ShardOutput::Answers(answers) => ShardOutput::Answers(fit(&answers)?),
            ShardOutput::Broadcast { owned, .. } if self.is_repeatable => {
                ShardOutput::Broadcast { owned, answer: Answer::Error(OpError::AnswerTooLarge) }
            }
            ShardOutput::Broadcast { owned, answer } => {
                ShardOutput::Broadcast { owned, answer: fit(&[answer])?.first()?.clone() }
            }
            _ => return None,
        };
        Some(vec![Answer::Bytes(codec::encode(&output).ok()?.into())].into())
    }
}

/// Shortens a change feed `batch` whose reply of `bytes` exceeds the `bytes_max` that the gateway accepts.
///
/// A long reply is unfiltered, so the gateway may not need its last entry. The gateway's next poll has a filter again,
/// and passes over such an entry without harm. Only an entry that the gateway needs gets here as the first of a batch.
pub(super) fn shorten_feed_batch(
    batch: &FeedBatch,
    bytes: usize,
    bytes_max: usize,
) -> Option<FeedBatch> {
    if batch.events.len() == 1 {
        log::warn!(
            target: "CLNT",
            "the messages of one log entry take {bytes} bytes, which exceeds the {bytes_max} bytes that a gateway \
             accepts (a quarter of its memory), so it disconnects its subscribers; raise the gateway's --memory, or \
             publish smaller messages"
        );
    }
    batch.without_last_entry()
}

/// The size of a reply that contains only `answer`.
fn reply_bytes(answer: &Answer) -> usize {
    let encoded = codec::encode(&KvReply::Answers(vec![answer.clone()].into()));
    encoded.map_or(usize::MAX, |it| it.len())
}

/// Shortens the `answers` of an executed write by at least `excess_bytes`, by replacing the longest ones with an
/// error message for the client. Returns `None` if the results are too short for that to save enough.
///
/// The error cannot be `AnswerTooLarge`, which says that a command has had no effect. It is a result rather than a
/// failure of the request, because a blocking pop retries after a failed request, and would silently skip the job.
///
/// The receipt of a leased job is dropped together with its result. The gateway therefore cannot acknowledge the job,
/// and it is redelivered when the lease expires.
fn drop_longest(answers: &[Answer], mut excess_bytes: usize, bytes_max: usize) -> Option<Answers> {
    let mut by_size: Vec<_> = answers.iter().map(reply_bytes).enumerate().collect();
    by_size.sort_by_key(|&(_, bytes)| Reverse(bytes));

    let mut answers = answers.to_vec();
    for (position, bytes) in by_size {
        let others = if bytes > bytes_max { "" } else { ", with the other replies in its batch," };
        let message = format!(
            "the command was executed, but its reply of {bytes} bytes{others} exceeds the {bytes_max} bytes that this \
             gateway accepts (a quarter of its memory); raise the gateway's --memory"
        );
        let error = error_reply(CommandError::with_code("UNKNOWNRESULT", message));
        excess_bytes = excess_bytes.saturating_sub(bytes.checked_sub(reply_bytes(&error))?);
        answers[position] = error;
        if excess_bytes == 0 {
            return Some(answers.into());
        }
    }
    None
}

fn error_reply(error: CommandError) -> Answer {
    Answer::Reply(Reply::from(error).encode(Protocol::Resp2).into())
}

/// Limits the total size of the `answers` of a read to `bytes_max`. The results are taken in order, and each one that
/// does not fit into the remaining bytes is replaced by an error. The state machine limits its replies in the same way.
///
/// A result that would fit in a reply of its own becomes `AnswerTooLarge`, and the gateway then retries that read in a
/// separate request. A result that exceeds `bytes_max` by itself becomes an error message for the client.
fn refuse_excess(answers: &[Answer], bytes_max: usize) -> Answers {
    let mut bytes_left = bytes_max;
    let keep_or_refuse = |answer: &Answer| {
        let bytes = reply_bytes(answer);
        if bytes <= bytes_left {
            bytes_left -= bytes;
            answer.clone()
        } else if bytes <= bytes_max {
            Answer::Error(OpError::AnswerTooLarge)
        } else {
            error_reply(CommandError::new(format!(
                "the reply would exceed {bytes_max} bytes (a quarter of this gateway's memory); ask for less at a time"
            )))
        }
    };
    answers.iter().map(keep_or_refuse).collect::<Vec<_>>().into()
}
