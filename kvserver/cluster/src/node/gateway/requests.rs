//! Validates one request from a gateway, and prepares the reply that the gateway may see.
//!
//! A gateway may send only requests that its router could have built from client commands. This must be checked here,
//! because the Raft groups trust whatever a router sends. Without the check, a gateway could name the wrong slot for an
//! operation, send the steps of a slot migration, or read the settings, which contain all password hashes.

use std::sync::Arc;

use oarlock_kvserver::resp::gateway::{Checked, GatewayUser};
use oarlock_kvserver::sharding::{
    Action, Counted, RequestOutcome, Scope, ServiceRequest, scope_of,
};
use oarlock_kvserver::{
    Answer, Answers, ClientId, KvReply, Op, OpError, REQUEST_BYTES_MAX, SizeLimits,
};
use oarlock_rpc::codec;

use crate::config::{FIRST, GroupId};
use crate::node::group_clients::GroupClients;
use crate::node::messages::{ShardCommand, ShardOutput};

/// The request is not one that a genuine gateway would send.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Forbidden;

/// A request that has passed validation, with the information needed to prepare its reply.
pub(super) struct Admitted {
    pub(super) checked: Checked,
    pub(super) form: AnswerForm,
    /// The number of operations, if the request is a batch of commands from independent clients. Only the sender of
    /// such a batch understands a reply that says that an operation was postponed and must be sent again.
    batched_ops: Option<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AnswerForm {
    Plain,
    /// One encoded [`ShardOutput`].
    Shard,
    /// One encoded `ShardOutput` of a broadcast command, which may contain the settings.
    Broadcast,
}

/// Validates `request` for `group`, and records `user` as the caller of its operations.
pub(super) fn admit(
    request: &mut ServiceRequest,
    group: GroupId,
    user: &GatewayUser,
    limits: SizeLimits,
) -> Result<Admitted, Forbidden> {
    if let Some(batch) = &mut request.batch {
        batch.set_reserve_user(user.is_reserve_user());
    }
    let sent = request.callers.take();
    let mut op_count = 0;
    let mut check = |mut ops: Vec<&mut Op>| {
        op_count = ops.len();
        let are_of_clients = ops.iter().all(|op| is_of_client(op));
        are_of_clients.then(|| user.check(&mut ops, sent.as_ref())).ok_or(Forbidden)
    };

    let (checked, form) = match &mut request.action {
        Action::AskReadIndex => (Checked::default(), AnswerForm::Plain),
        Action::Execute(ops) => (check(ops.iter_mut().collect())?, AnswerForm::Plain),
        Action::CallShard { command, .. } => {
            if command.len() > REQUEST_BYTES_MAX && !has_few_ops(command, limits) {
                return Err(Forbidden);
            }
            let mut command: ShardCommand = codec::decode(command).map_err(|_| Forbidden)?;
            let is_broadcast = matches!(command, ShardCommand::Broadcast(_));
            let is_of_settings = matches!(&command, ShardCommand::Broadcast(op) if scope_of(op) == Ok(Scope::Settings));
            let is_script_allowed =
                !matches!(command, ShardCommand::Script(_)) || user.may_call_scripts();
            let checked =
                check(ops_of(&mut command, group).filter(|_| is_script_allowed).ok_or(Forbidden)?)?;
            if !user.is_unrestricted() || checked.has_refused_writes {
                request.action = command.to_action().map_err(|_| Forbidden)?;
                // The result of this command contains the settings, which a restricted user must not see. The session
                // table caches the result, and would return it to any later call with the same request id. So replace
                // the client id with a random one that the gateway does not know.
                if is_of_settings && !user.is_unrestricted() {
                    request.client = ClientId::random(request.client.born);
                }
            }
            (checked, if is_broadcast { AnswerForm::Broadcast } else { AnswerForm::Shard })
        }
        _ => return Err(Forbidden),
    };
    request.callers = Some(checked.callers.clone()).filter(|callers| !callers.is_empty());
    let batched_ops = request.batch.as_ref().and(Some(op_count)).filter(|count| *count > 0);
    Ok(Admitted { checked, form, batched_ops })
}

fn has_few_ops(command: &[u8], limits: SizeLimits) -> bool {
    match codec::decode_as::<ShardCommand, ShardCommand<Counted<(u16, Op)>>>(command) {
        Ok(ShardCommand::Ops { ops, .. }) => ops.fits(limits),
        other => other.is_ok(),
    }
}

/// The operations in `command`, if a router could have sent it to `group`.
fn ops_of(command: &mut ShardCommand, group: GroupId) -> Option<Vec<&mut Op>> {
    match command {
        ShardCommand::Ops { ops, request_id: None } => {
            let is_in_slot = |(slot, op): &(u16, Op)| {
                scope_of(op).is_ok_and(|it| it == Scope::Any || it == Scope::Slot(*slot))
            };
            ops.iter().all(is_in_slot).then(|| ops.iter_mut().map(|(_, op)| op).collect())
        }
        ShardCommand::Broadcast(op) => match scope_of(op).ok()? {
            Scope::AllKeys | Scope::AllScripts => Some(vec![op]),
            Scope::Settings if group == FIRST || op.is_read() => Some(vec![op]),
            _ => None,
        },
        ShardCommand::Script(_) => Some(Vec::new()),
        _ => None,
    }
}

fn is_of_client(op: &Op) -> bool {
    !matches!(
        op,
        Op::Timestamp(_)
            | Op::Sharded { .. }
            | Op::RaiseLevel { .. }
            | Op::Batch(_)
            | Op::Callers(_)
    )
}

impl Admitted {
    /// The reply to this request while a `CLIENT PAUSE` is in effect. It makes the gateway send the request again. For
    /// a batch, the reply marks each operation as postponed, so that the gateway can leave out the commands of clients
    /// that have disconnected meanwhile.
    pub(super) fn paused_reply(&self) -> KvReply {
        let deferred = |count| Answers::from(vec![Answer::Error(OpError::Deferred); count]);
        let postponing = self.batched_ops.map(deferred).and_then(|answers| match self.form {
            AnswerForm::Plain => Some(answers),
            AnswerForm::Shard => {
                let output = codec::encode(&ShardOutput::Answers(answers)).ok()?;
                Some(vec![Answer::Bytes(output.into())].into())
            }
            AnswerForm::Broadcast => None,
        });
        postponing
            .map_or(KvReply::Superseded, |it| KvReply::Answers(RequestOutcome::Paused(it).into()))
    }

    /// Calls `done` with the `answers` for the gateway, with the receiver counts of `PUBLISH` filled in.
    ///
    /// If the request has changed the settings, the node's `clients` first propagate them to the other groups.
    pub(super) fn finish(
        self,
        answers: Answers,
        clients: &Arc<GroupClients>,
        done: impl FnOnce(Answers) + Send + 'static,
    ) {
        if self.form != AnswerForm::Broadcast && !self.checked.has_receivers() {
            return done(answers);
        }
        let counted = |answers: &Answers| {
            let mut answers = answers.to_vec();
            self.checked.count_receivers(&mut answers);
            Answers::from(answers)
        };
        let ([Answer::Bytes(encoded)], AnswerForm::Shard | AnswerForm::Broadcast) =
            (&*answers, self.form)
        else {
            return done(if self.form == AnswerForm::Plain { counted(&answers) } else { answers });
        };

        let output = match codec::decode(encoded) {
            Ok(ShardOutput::Answers(answers)) => ShardOutput::Answers(counted(&answers)),
            Ok(output) => output,
            // The output may contain the settings, so it must not be forwarded if it cannot be decoded.
            Err(_) => return done(vec![Answer::Nil].into()),
        };
        clients.finish_change_of_settings(output, move |output| {
            let too_large = Answer::Error(OpError::AnswerTooLarge);
            done(
                vec![codec::encode(&output).map_or(too_large, |it| Answer::Bytes(it.into()))]
                    .into(),
            );
        });
    }
}

#[cfg(test)]
mod tests {
    use oarlock_kvserver::resp::Protocol;
    use oarlock_kvserver::{Settings, key_slot};

    use super::*;

    const SECOND: GroupId = GroupId(2);

    fn command(line: &str) -> Op {
        let words = line.split(' ').map(Into::into).collect();
        Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words }
    }

    #[test]
    fn a_gateway_may_send_only_requests_that_a_router_builds_from_client_commands() {
        let in_slot =
            |slot, line| ShardCommand::Ops { ops: vec![(slot, command(line))], request_id: None };
        let slot = key_slot(b"k");
        for (mut sent, group, is_allowed) in [
            (in_slot(slot, "SET k v"), SECOND, true),
            (in_slot(slot + 1, "SET k v"), SECOND, false),
            (in_slot(slot, "FLUSHALL"), SECOND, false),
            (ShardCommand::Broadcast(command("FLUSHALL")), SECOND, true),
            (ShardCommand::Broadcast(command("SET k v")), SECOND, false),
            (ShardCommand::Broadcast(command("ACL DELUSER app")), FIRST, true),
            (ShardCommand::Broadcast(command("ACL DELUSER app")), SECOND, false),
            (ShardCommand::AdoptSettings(Settings::default()), SECOND, false),
            (ShardCommand::Settle(1), FIRST, false),
        ] {
            assert_eq!(ops_of(&mut sent, group).is_some(), is_allowed, "{sent:?} to {group}");
        }
    }
}
