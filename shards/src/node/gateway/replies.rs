//! Keeps the reply to a gateway's request within the memory of that gateway, and of this node.

use std::sync::Arc;

use oarlock_keyspace::Protocol;
use oarlock_keyspace::commands::CommandError;
use oarlock_keyspace::reply::Reply;
use oarlock_kvserver::resp::FrontEnd;
use oarlock_kvserver::{Answer, Answers, KvReply, OpError, Refused};
use oarlock_rpc::codec;

use super::requests::AnswerForm;
use crate::node::messages::ShardOutput;

/// What decides whether the answers to one request are sent.
pub(super) struct ReplyLimit {
    pub(super) front: Arc<FrontEnd>,
    pub(super) gateway_id: Option<u64>,
    /// The longest reply that the gateway can take.
    pub(super) bytes_max: usize,
    pub(super) is_repeatable: bool,
    pub(super) form: AnswerForm,
}

impl ReplyLimit {
    /// The encoded reply with `answers`, or the one that the gateway gets in its place.
    pub(super) fn encode(&self, answers: Answers) -> Option<Vec<u8>> {
        let reply = KvReply::Answers(answers);
        let mut encoded = codec::encode(&reply).ok()?;
        if let KvReply::Answers(answers) = reply
            && encoded.len() > self.bytes_max
        {
            drop(encoded);
            // `AnswerTooLarge` says that a command has had no effect, which is not true of an executed write.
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
        let ([Answer::Bytes(output)], AnswerForm::OfShard | AnswerForm::OfBroadcast) =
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

/// Replaces each answer that does not fit into what the earlier ones leave of `bytes_max`, as a store does. The gateway
/// repeats a read with the typed error in a request of its own, so only an answer that can never fit gets the final message.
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
