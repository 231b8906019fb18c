//! Limits the size of a reply to a gateway, so that it fits in the memory of both the gateway and this node.

use std::sync::Arc;

use oarlock_keyspace::Protocol;
use oarlock_keyspace::commands::CommandError;
use oarlock_keyspace::reply::Reply;
use oarlock_kvserver::resp::FrontEnd;
use oarlock_kvserver::{Answer, Answers, KvReply, OpError, Refused};
use oarlock_rpc::codec;

use super::requests::AnswerForm;
use crate::node::messages::ShardOutput;

/// The limits that apply to the reply to one request.
pub(super) struct ReplyLimit {
    pub(super) front: Arc<FrontEnd>,
    pub(super) gateway_id: Option<u64>,
    /// The longest reply that the gateway can accept.
    pub(super) bytes_max: usize,
    pub(super) is_repeatable: bool,
    pub(super) form: AnswerForm,
}

impl ReplyLimit {
    /// Encodes the reply with `answers`.
    ///
    /// If the reply is too long for the gateway, it is replaced. For a read, the results that do not fit become errors.
    /// A write gets `Forgotten`, which says that its result is not available.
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
                // A blocking pop hides its unknown result from the worker, so this line may be the only sign.
                log::warn!(
                    target: "CLNT",
                    "a write was executed, but its reply of {} bytes exceeds the {} bytes that its gateway accepts (a \
                     quarter of the gateway's memory); raise the gateway's --memory, or store smaller values",
                    encoded.len(),
                    self.bytes_max
                );
            }
            drop(encoded);
            // Only a read can be shortened. Shortening replaces results by `AnswerTooLarge`, which says that a command
            // has had no effect, and that is not true of an executed write.
            let shorter = self.is_repeatable.then(|| self.shorten(&answers)).flatten();
            let reply = shorter.map_or(KvReply::Refused(Refused::Forgotten), KvReply::Answers);
            encoded = codec::encode(&reply).ok()?;
        }

        if self.front.admit_gateway_reply(self.gateway_id, encoded.len()) || !self.is_repeatable {
            Some(encoded)
        } else {
            codec::encode(&KvReply::Superseded).ok()
        }
    }

    fn shorten(&self, answers: &[Answer]) -> Option<Answers> {
        let ([Answer::Bytes(output)], AnswerForm::Shard | AnswerForm::Broadcast) =
            (answers, self.form)
        else {
            return Some(refuse_excess(answers, self.bytes_max));
        };
        let output = match codec::decode(output).ok()? {
            ShardOutput::Answers(answers) => {
                ShardOutput::Answers(refuse_excess(&answers, self.bytes_max))
            }
            ShardOutput::Broadcast { owned, .. } => {
                ShardOutput::Broadcast { owned, answer: Answer::Error(OpError::AnswerTooLarge) }
            }
            _ => return None,
        };
        Some(vec![Answer::Bytes(codec::encode(&output).ok()?.into())].into())
    }
}

/// Limits the total size of `answers` to `bytes_max`. The results are taken in order, and each one that does not fit
/// into the remaining bytes is replaced by an error. The state machine limits its replies in the same way.
///
/// A result that would fit in a reply of its own becomes `AnswerTooLarge`, and the gateway then retries that read in a
/// separate request. A result that exceeds `bytes_max` by itself becomes an error message for the client.
fn refuse_excess(answers: &[Answer], bytes_max: usize) -> Answers {
    let mut bytes_left = bytes_max;
    let keep_or_refuse = |answer: &Answer| {
        let encoded = codec::encode(&KvReply::Answers(vec![answer.clone()].into()));
        let bytes = encoded.map_or(usize::MAX, |it| it.len());
        if bytes <= bytes_left {
            bytes_left -= bytes;
            answer.clone()
        } else if bytes <= bytes_max {
            Answer::Error(OpError::AnswerTooLarge)
        } else {
            let error = CommandError::new(format!(
                "the reply would exceed {bytes_max} bytes (a quarter of this gateway's memory); ask for less at a time"
            ));
            Answer::Reply(Reply::from(error).encode(Protocol::Resp2).into())
        }
    };
    answers.iter().map(keep_or_refuse).collect::<Vec<_>>().into()
}
