//! A clerk of the sharded store. It uses the shipped routing table and request ids.

use std::time::Duration;

use oarlock_kvserver::{Bytes, Op, key_slot};
use oarlock_shards::Error;
use oarlock_shards::rules::{
    Command, ControllerCommand, ControllerOutput, Numbering, Output, Request, Response, Routes,
};
use oarlock_sync::random::SplitMix64;

use super::queues::ShardedQueues;
use super::rpc::{Actor, Event, OperationId, RpcRequest, Wakeup};
use crate::engine::Engine;
use crate::engine::random::{Draw, millis};

/// The longest pause after the controller has given a newer placement, or has not.
const PAUSE_AFTER_NEWS: Duration = millis(1);
const PAUSE_WITHOUT_NEWS: Duration = millis(80);
/// The share of operations that are about queues, in a run that has any.
const QUEUE_PERMILLE: u64 = 800;

/// The request that a clerk repeats until it is answered.
struct OpenRequest {
    request: Request,
    slot: u16,
    /// Whether an attempt has timed out, so that the request may have been executed.
    is_in_doubt: bool,
}

pub(super) struct Clerk {
    /// Its `number` is that of the latest operation.
    operation: OperationId,
    routes: Routes,
    numbering: Numbering,
    /// How far the clerk's clock is ahead. Request ids contain the time.
    clock_skew: Duration,
    think_time_max: Duration,
    open: Option<OpenRequest>,
    /// Whether the pending call went to the controller.
    is_asking_controller: bool,
}

impl Clerk {
    pub(super) fn new(clerk: usize, random: &mut SplitMix64) -> Self {
        Self {
            operation: OperationId { clerk, number: 0, action: None },
            routes: Routes::default(),
            numbering: Numbering::new(random.next_u64()),
            clock_skew: millis(random.pick(&[0, 0, 0, 300, 3_600_000])),
            think_time_max: millis(random.pick(&[1, 30, 100])),
            open: None,
            is_asking_controller: false,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.open.is_none()
    }

    /// Handles the end of the last call or sleep, and begins the next. New operations use `keys`
    /// and `queues`; with no keys the clerk stops. Returns the errors that the clerk's user would
    /// see.
    pub(super) fn step(
        &mut self,
        wakeup: Wakeup,
        keys: &[Bytes],
        queues: Option<&mut ShardedQueues>,
        engine: &mut Engine<Event>,
    ) -> Result<(), Error> {
        if std::mem::take(&mut self.is_asking_controller) {
            self.learn_placement(wakeup, engine);
            return Ok(());
        }
        if self.open.is_none() && !keys.is_empty() {
            let (slot, request) = self.random_request(keys, queues, engine);
            self.open = Some(OpenRequest { request, slot, is_in_doubt: false });
        }
        let Some(OpenRequest { request, slot, is_in_doubt }) = &mut self.open else {
            return Ok(());
        };
        let slot = *slot;

        let mut has_group_to_try = true;
        match wakeup {
            Wakeup::SleepEnded => {}
            Wakeup::GroupReply(Output::Response(Response::Answers(_))) => {
                return self.finish(Ok(()), engine);
            }
            Wakeup::GroupReply(Output::Response(Response::Failed(error))) => {
                return self.finish(Err(error), engine);
            }
            Wakeup::GroupReply(Output::Response(Response::Refused(refusal))) => {
                let Request::Write(id, _) = request else { unreachable!("a read has no session") };
                match self.numbering.renew(refusal, *is_in_doubt) {
                    Ok(new_id) => *id = new_id,
                    Err(error) => return self.finish(Err(error), engine),
                }
            }
            // The group does not serve the slot, has no leader, or has not replied.
            other => {
                *is_in_doubt |= matches!(other, Wakeup::TimedOut);
                has_group_to_try = self.routes.try_another(slot);
            }
        }

        let call = if has_group_to_try && let Some((group, _)) = self.routes.owner(slot) {
            RpcRequest::Group(group, Command::Request(request.clone()), Some(self.operation))
        } else {
            self.is_asking_controller = true;
            RpcRequest::Controller(ControllerCommand::Placement)
        };
        engine.call(self.actor(), call);
        Ok(())
    }

    fn actor(&self) -> Actor {
        Actor::Clerk(self.operation.clerk)
    }

    fn learn_placement(&mut self, wakeup: Wakeup, engine: &mut Engine<Event>) {
        let is_news = match wakeup {
            Wakeup::ControllerReply(ControllerOutput::Placement(placement)) => {
                self.routes.learn(placement)
            }
            _ => false,
        };
        engine.sleep(self.actor(), if is_news { PAUSE_AFTER_NEWS } else { PAUSE_WITHOUT_NEWS });
    }

    /// Closes the open request, and passes its `result` through.
    fn finish(
        &mut self,
        result: Result<(), Error>,
        engine: &mut Engine<Event>,
    ) -> Result<(), Error> {
        self.open = None;
        engine.sleep(self.actor(), self.think_time_max);
        result
    }

    /// Begins the next operation. Returns its slot and its request.
    fn random_request(
        &mut self,
        keys: &[Bytes],
        queues: Option<&mut ShardedQueues>,
        engine: &mut Engine<Event>,
    ) -> (u16, Request) {
        self.operation.number += 1;
        self.operation.action = None;
        let (slot, op) = match queues.filter(|_| engine.random.permille(QUEUE_PERMILLE)) {
            Some(queues) => {
                let (action, slot, op) = queues.begin(engine);
                self.operation.action = Some(action);
                (slot, op)
            }
            None => self.random_string_op(keys, &mut engine.random),
        };
        if op.is_read() {
            return (slot, Request::Read(vec![op]));
        }

        let clock = engine.elapsed() + self.clock_skew;
        (slot, Request::Write(self.numbering.next(clock.as_micros() as u64), vec![op]))
    }

    fn random_string_op(&self, keys: &[Bytes], random: &mut SplitMix64) -> (u16, Op) {
        let OperationId { clerk, number, .. } = self.operation;
        let key = keys[random.index(keys.len())].clone();
        let slot = key_slot(&key);
        let value = format!("{clerk}.{number} ").as_str().into();
        let op = match random.below(10) {
            0..2 => Op::Get { key },
            2..4 => Op::GetDel { key },
            4 => Op::Put { key, value },
            _ => Op::Append { key, value },
        };
        (slot, op)
    }
}
