//! The clients write and read a few keys, and work on the job queues, through any node. They repeat a
//! request, at any group, until it is answered.

use std::ops::Range;
use std::time::Duration;

use oarlock_kvserver::{Bytes, Op, key_slot};
use oarlock_shards::rules::{Command, Output, Request, Response, ShardRequest};
use oarlock_shards::{Error, GroupId, SLOTS, Slots};

use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{Draw, millis};
use crate::placement::config::{CLIENTS, STEADY_CLIENTS};
use crate::placement::event::{Caller, Event, Ticket};
use crate::placement::oracle::Write;
use crate::placement::world::{OpenRequest, World};
use crate::queues::action::Queue;

const THINK_TIME: Range<Duration> = millis(1)..millis(500);
/// The share of requests that are about queues, in a run that has any.
const QUEUE_PERMILLE: u64 = 800;

impl World {
    pub(in crate::placement) fn on_client_wakes(&mut self, client: usize) {
        self.begin_request(client, &(0..SLOTS));
    }

    /// Called when a migration has copied one batch of keys (a *page*) out of `slots`. Makes the clients that are
    /// reserved for this purpose send a request to those slots now. Random timing would rarely put a write between two
    /// pages.
    pub(in crate::placement) fn write_during_copy(&mut self, slots: &Slots) {
        for client in STEADY_CLIENTS..CLIENTS {
            if self.clients[client].open.is_none() {
                self.begin_request(client, slots);
            }
        }
    }

    /// Called when a migration has moved `slots` to `group`. Sends delayed duplicates of the last writes to those
    /// slots, which the new owner must not execute again.
    pub(in crate::placement) fn repeat_last_writes(&mut self, slots: &Slots, group: GroupId) {
        let writes = self.oracle.writes.iter().rev().filter(|it| slots.contains(&it.slot));
        let request = |write: &Write| Request::Write(write.id, vec![write.op.clone()]);
        let requests: Vec<Request> = writes.take(CLIENTS).map(request).collect();
        for request in requests {
            self.repeat_at(group, ShardRequest::from_command(Command::Request(request)));
        }
    }

    /// Starts a request for a queue or a key in `slots`, if those slots contain any.
    fn begin_request(&mut self, client: usize, slots: &Slots) {
        if self.are_clients_resting {
            return;
        }
        let id = self.clients[client].numbering.next(self.engine.elapsed().as_micros() as u64);
        let mut queues = Queue::ALL.to_vec();
        queues.retain(|queue| self.config.has_queues && slots.contains(&queue.slot()));

        let (slot, op) = if let Some(queue) = self.pick(&queues)
            && self.engine.random.permille(QUEUE_PERMILLE)
        {
            let now = self.store_time();
            let (action, op) = self.oracle.queues.begin_at(queue, &mut self.engine.random, now);
            self.oracle.actions.insert(id, action);
            (queue.slot(), op)
        } else {
            let keys: Vec<&Bytes> =
                self.oracle.keys().filter(|it| slots.contains(&key_slot(it))).collect();
            if keys.is_empty() {
                return;
            }
            let key = keys[self.engine.random.index(keys.len())].clone();
            (key_slot(&key), self.random_op(key))
        };

        let request =
            if op.is_read() { Request::Read(vec![op]) } else { Request::Write(id, vec![op]) };
        let writes_before = self.oracle.writes.len();
        self.clients[client].open = Some(OpenRequest { request, slot, writes_before, attempt: 0 });
        self.send_attempt(client);
    }

    /// An operation on the string at `key`. No two write the same value.
    fn random_op(&mut self, key: Bytes) -> Op {
        let value = format!("{:x} ", self.new_number()).as_str().into();
        match self.engine.random.below(10) {
            0..2 => Op::Get { key },
            2..4 => Op::GetDel { key },
            4 => Op::Put { key, value },
            _ => Op::Append { key, value },
        }
    }

    /// Sends the client's unanswered request through a random node. That node forwards it to the group that owns the
    /// key according to the node's own, possibly stale, slot map.
    fn send_attempt(&mut self, client: usize) {
        let voters = self.voters();
        let node = self.pick(&voters).expect("the first group has voters");
        let ticket = self.new_ticket(Caller::Client(client), node);
        let open = self.clients[client].open.as_mut().expect("the client has a request");
        open.attempt = ticket.attempt;
        let request = ShardRequest::from_command(Command::Request(open.request.clone()));
        let slot = open.slot;

        let Some(controller) = self.nodes[&node].first().map(|first| first.view.controller())
        else {
            return self.retry_soon(ticket);
        };
        let configs = controller.placement.next.iter().chain([&controller.placement.settled]);
        let owners: Vec<_> = configs.filter_map(|it| it.owner(it.shard_of(slot))).collect();
        let group = self.pick(&owners).expect("each slot has an owner");
        self.call(ticket, group, request);
    }

    fn waits_for(&self, client: usize, ticket: Ticket) -> bool {
        self.clients[client].open.as_ref().is_some_and(|open| open.attempt == ticket.attempt)
    }

    pub(in crate::placement) fn on_client_retry(&mut self, client: usize, ticket: Ticket) {
        if self.waits_for(client, ticket) {
            self.send_attempt(client);
        }
    }

    pub(in crate::placement) fn on_client_answer(
        &mut self,
        client: usize,
        ticket: Ticket,
        output: Output,
    ) {
        if !self.waits_for(client, ticket) {
            return;
        }
        if let Output::Response(Response::NotOwner) = output {
            self.engine.count(Counter::RequestsRejected);
            return self.retry_soon(ticket);
        }

        let OpenRequest { request, writes_before, .. } =
            self.clients[client].open.take().expect("it waits");
        self.check_answer(&request, writes_before, &output);
        self.engine.record(
            "DONE",
            &[ticket.attempt],
            format_args!("C{client} {request:?}: {output:?}"),
        );
        if client < STEADY_CLIENTS {
            self.engine.schedule_within(THINK_TIME, Event::ClientWakes(client));
        }
    }

    fn check_answer(&mut self, request: &Request, writes_before: usize, output: &Output) {
        match (request, output) {
            (Request::Read(ops), Output::Response(Response::Answers(answers))) => {
                self.oracle.check_read(
                    &ops[0],
                    writes_before,
                    &answers[0],
                    &mut self.engine.checks,
                );
                self.engine.count(Counter::Reads);
            }
            (Request::Write(id, _), Output::Response(Response::Answers(answers))) => {
                let first = self.oracle.answer_to(*id);
                self.engine.require(Invariant::NothingTwice, first == answers.first(), || {
                    format!(
                        "{request:?} is answered with {answers:?}, but was executed with {first:?}"
                    )
                });
            }
            _ => {
                let is_unknown =
                    matches!(output, Output::Response(Response::Failed(Error::UnknownResult)));
                let evicts_sessions = self.config.sessions_max < CLIENTS;
                self.engine.require(Invariant::NoErrors, is_unknown && evicts_sessions, || {
                    format!("{request:?} is answered with {output:?}")
                });
                self.engine.count(Counter::ResultsUnknown);
            }
        }
    }
}
