//! The clients append tokens to a few keys and read them, through any node. They repeat a request, at any
//! group, until it is answered.

use std::ops::Range;
use std::time::Duration;

use oarlock_kvserver::{Answer, Op};
use oarlock_shards::rules::{Command, Output, Request, Response, ShardRequest};

use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{Draw, millis};
use crate::placement::event::{Caller, Event, Ticket};
use crate::placement::records::TOKEN_BYTES;
use crate::placement::world::{OpenRequest, World};

const THINK_TIME: Range<Duration> = millis(1)..millis(500);
const READ_PERMILLE: u64 = 300;

impl World {
    pub(in crate::placement) fn on_client_wakes(&mut self, client: usize) {
        if self.are_clients_resting {
            return;
        }
        let position = self.engine.random.index(self.histories.len());
        let history = &self.histories[position];
        let key = history.key.clone();
        let len_before = history.len();

        let request = if self.engine.random.permille(READ_PERMILLE) {
            Request::Read(vec![Op::Get { key }])
        } else {
            // A client has one request at a time, so the number of answered writes makes its token unique.
            let writes = self.engine.counters.get(Counter::Writes);
            let value =
                format!("{client}{writes:0width$x}", width = TOKEN_BYTES - 1).as_str().into();
            let id = self.clients[client].numbering.next(self.engine.elapsed().as_micros() as u64);
            Request::Write(id, vec![Op::Append { key, value }])
        };
        self.clients[client].open =
            Some(OpenRequest { request, key: position, len_before, attempt: 0 });
        self.send_attempt(client);
    }

    /// Sends the open request through any node, to a group that owns the key as far as that node knows.
    fn send_attempt(&mut self, client: usize) {
        let voters = self.voters();
        let node = self.pick(&voters).expect("the first group has voters");
        let ticket = self.new_ticket(Caller::Client(client), node);
        let open = self.clients[client].open.as_mut().expect("the client has a request");
        open.attempt = ticket.attempt;
        let request = ShardRequest::of_command(Command::Request(open.request.clone()));
        let slot = self.histories[open.key].slot;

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

        let OpenRequest { request, key, len_before, .. } =
            self.clients[client].open.take().expect("it waits");
        let history = &mut self.histories[key];
        let checks = &mut self.engine.checks;
        let answer = match &output {
            Output::Response(Response::Answers(answers)) => answers.first(),
            _ => None,
        };
        let counter = match (&request, answer) {
            (Request::Write(_, ops), Some(Answer::Integer(len))) => {
                let [Op::Append { value, .. }] = &ops[..] else {
                    unreachable!("clients only append")
                };
                history.see(len_before + 1, len.cast_unsigned() as usize, value, checks);
                Some(Counter::Writes)
            }
            (Request::Read(_), Some(Answer::Bytes(value))) => {
                history.see(len_before, value.len(), value, checks);
                Some(Counter::Reads)
            }
            (Request::Read(_), Some(Answer::Nil)) => {
                history.see(len_before, 0, &[], checks);
                Some(Counter::Reads)
            }
            _ => None,
        };
        checks.require(Invariant::NoErrors, counter.is_some(), || {
            format!("{request:?} is answered with {output:?}")
        });

        self.engine.count(counter.expect("it was required"));
        self.engine.record(
            "DONE",
            &[ticket.attempt],
            format_args!("C{client} {request:?}: {answer:?}"),
        );
        self.engine.schedule_within(THINK_TIME, Event::ClientWakes(client));
    }
}
