//! Simulates clients that block on a job queue at every node, from feature level 2 until the faults
//! end.
//!
//! A blocked client makes *attempts*. An attempt is either a *probe*, which is a read that checks whether a job exists,
//! or the pop itself. Between attempts the client sleeps. The production code for blocked clients, in each node's state
//! machine, decides which of these happens next. This file only carries the attempts to the leader and the replies
//! back, as the front end does. A client may give up at any time, even during an attempt.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use oarlock_keyspace::commands::{Attempt, Finding};
use oarlock_kvserver::{Batch, BlockedClient, KvReply};
use oarlock_raft::PeerId;
use oarlock_rpc::codec;

use crate::cluster::event::{Event, Ticket};
use crate::cluster::state::node::Process;
use crate::cluster::state::waiters::{CLIENTS, Stage, Wait, WaitingClient, WakeSignal};
use crate::cluster::world::Cluster;
use crate::engine::counters::Counter;
use crate::engine::random::{Draw, millis, secs};
use crate::mutant::ServiceMutant;
use crate::queues::action::{Action, Queue};

const TICK_INTERVAL: Range<Duration> = millis(5)..millis(60);
/// The share of ticks at which an idle client starts a blocking pop.
const BEGIN_PERMILLE: u64 = 100;
/// The timeout of a blocking pop is at most one of these values, chosen at random. The shortest often expires while a
/// request of the client is in flight.
const TIMEOUT_WITHIN: [Duration; 3] = [millis(20), millis(200), secs(2)];
/// The delay between a wake-up signal and the client's next step.
const WAKING_TAKES: Range<Duration> = Duration::ZERO..millis(3);

impl Cluster {
    pub(crate) fn on_waiter_tick(&mut self) {
        if !self.engine.healed {
            self.engine.schedule_within(TICK_INTERVAL, Event::WaiterTick);
        }

        for id in self.nodes.ids() {
            if !self.nodes[id].is_running() || self.level_at(id) < Batch::LEVEL {
                continue;
            }
            if self.engine.healed {
                (0..CLIENTS).for_each(|client| self.end_wait(id, client, false));
            } else if self.nodes[id].is_responsive(self.engine.now) {
                (0..CLIENTS).for_each(|client| self.begin_or_give_up(id, client));
                self.serve_waiters(id);
            }
        }
    }

    fn begin_or_give_up(&mut self, id: PeerId, client: usize) {
        match self.client(id, client).wait.as_ref().map(|wait| wait.deadline) {
            Some(deadline) if deadline <= self.engine.now => self.end_wait(id, client, false),
            None if self.engine.random.permille(BEGIN_PERMILLE) => self.begin_wait(id, client),
            _ => {}
        }
    }

    fn begin_wait(&mut self, id: PeerId, client: usize) {
        let wake_signal = Arc::default();
        let expects_data = self.client(id, client).expects_data;
        let (waiter, attempt) = if self.mutant == Some(ServiceMutant::JoinsAfterProbe) {
            (None, Attempt::Probe)
        } else {
            let (waiter, attempt) = self.join(id, expects_data, &wake_signal);
            (Some(waiter), attempt)
        };

        let has_jobs = self.peer(id).machine().has_jobs(self.awaited_queue());
        let timeout_max = self.engine.random.pick(&TIMEOUT_WITHIN);
        let deadline = self.engine.now + self.engine.random.duration(Duration::ZERO..timeout_max);
        self.client(id, client).wait = Some(Wait {
            waiter,
            wake_signal,
            stage: Stage::Asking,
            deadline,
            has_slept: false,
            has_sign_of_job: expects_data || has_jobs,
        });
        self.attempt_or_sleep(id, client, Some(attempt));
    }

    fn join(
        &self,
        id: PeerId,
        expects_data: bool,
        wake_signal: &Arc<WakeSignal>,
    ) -> (BlockedClient, Attempt) {
        let listeners = self.peer(id).machine().listeners();
        let call = self.awaited_queue().waiting_pop();
        BlockedClient::join(listeners, &call, expects_data, Arc::clone(wake_signal).into())
    }

    fn end_wait(&mut self, id: PeerId, client: usize, has_taken: bool) {
        let Some(wait) = self.client(id, client).wait.take() else { return };
        self.client(id, client).expects_data = has_taken && !wait.has_slept;
        if let Some(mut waiter) = wait.waiter
            && (has_taken || self.mutant == Some(ServiceMutant::LeavesWithItsTurn))
        {
            waiter.set_taken();
        }

        self.engine.counters.add(Counter::WaitersServed, has_taken.into());
        let how = if has_taken { "has got a job" } else { "gives up" };
        let text = format_args!("waiter {client} of S{id} {how}");
        self.engine.record("WAIT", &[id.0, client as u64, has_taken.into()], text);
    }

    /// Sends `attempt` to the leader that the node knows, or puts the client to sleep if there is
    /// no attempt. If the attempt is lost, the client eventually times out.
    fn attempt_or_sleep(&mut self, id: PeerId, client: usize, attempt: Option<Attempt>) {
        let WaitingClient { wait, attempts, .. } = self.client(id, client);
        let wait = wait.as_mut().expect("the client waits");
        let Some(mut attempt) = attempt else {
            wait.stage = Stage::Asleep;
            wait.has_slept = true;
            let text = format_args!("waiter {client} of S{id} sleeps");
            return self.engine.record("SLEEP", &[id.0, client as u64], text);
        };
        wait.stage = Stage::Asking;
        *attempts += 1;
        let number = *attempts;

        if self.mutant == Some(ServiceMutant::ProbesByWriting) {
            attempt = Attempt::Take;
        }
        if attempt == Attempt::Take {
            self.check_waiter_may_write(id, client);
        }
        let text = format_args!("waiter {client} of S{id}: {attempt:?}");
        self.engine.record("TRY", &[id.0, client as u64, attempt as u64], text);

        let ticket = Ticket { process: self.nodes[id].process_id(), client, number };
        match self.peer(id).leader() {
            Some(leader) if self.engine.draw_copies_on_link(id, leader) > 0 => {
                self.engine.send_reliably(Event::WaiterRequest { leader, ticket, attempt });
            }
            _ => {}
        }
    }

    pub(crate) fn on_waiter_request(&mut self, leader: PeerId, ticket: Ticket, attempt: Attempt) {
        if self.engine.healed || self.level_at(leader) < Batch::LEVEL {
            return;
        }
        let now = self.engine.now;
        let queue = self.awaited_queue();
        let outbox = Arc::clone(&self.outbox);
        let reply = move |reply| outbox.lock().waiter_replies.push((ticket, reply));

        if attempt == Attempt::Probe {
            let probe = [queue.waiting_pop().plan(attempt).op];
            self.peer_mut(leader).read_with(now, move |store| match store {
                Ok(store) => reply(KvReply::Answers(store.read(&probe))),
                Err(error) => reply(error.into()),
            });
        } else {
            let action = self.queues.model.begin_action(queue, Action::Pop, self.engine.elapsed());
            let request = self.queue_request(leader, action);
            let command = codec::encode(&request).expect("the request is small");
            self.peer_mut(leader)
                .submit_with(command.into(), now, move |result| reply(result.into()));
        }
        self.after_step(leader);
    }

    pub(crate) fn on_waiter_reply(&mut self, ticket: Ticket, reply: &KvReply) {
        let Ticket { process, client, number } = ticket;
        let id = process.node;
        let WaitingClient { wait, attempts, .. } = self.client(id, client);
        if *attempts != number || wait.as_ref().is_none_or(|wait| wait.stage != Stage::Asking) {
            return;
        }

        if let KvReply::Answers(answers) = reply {
            match self.awaited_queue().waiting_pop().on_answer(&answers[0]) {
                Finding::Reply => self.end_wait(id, client, true),
                finding => self.follow_finding(id, client, finding),
            }
        } else {
            self.end_wait(id, client, false);
        }
        self.serve_waiters(id);
    }

    fn follow_finding(&mut self, id: PeerId, client: usize, finding: Finding) {
        let mut wait = self.client(id, client).wait.take().expect("the client waits");
        wait.has_sign_of_job |= finding != Finding::Nothing;
        let waiter = wait.waiter.get_or_insert_with(|| self.join(id, false, &wait.wake_signal).0);
        let next = waiter.next_attempt(finding);

        self.client(id, client).wait = Some(wait);
        self.attempt_or_sleep(id, client, next);
    }

    pub(crate) fn on_waiter_wakes(&mut self, id: PeerId, client: usize) {
        let wait = self.client(id, client).wait.as_ref();
        let Some(Wait { stage: Stage::Woken, waiter: Some(waiter), .. }) = wait else { return };
        let attempt = waiter.take_call();
        self.attempt_or_sleep(id, client, attempt);
        self.serve_waiters(id);
    }

    /// Must be called after each step of a peer or its blocked clients. Sends the replies to
    /// attempts, and schedules the clients that have been woken.
    pub(crate) fn serve_waiters(&mut self, id: PeerId) {
        let Some(queue) = self.config.workload.awaited_queue else { return };
        let replies = std::mem::take(&mut self.outbox.lock().waiter_replies);
        for (ticket, reply) in replies {
            self.engine.send(Event::WaiterReply { ticket, reply });
        }

        let process = self.nodes[id].process_id();
        let Process { peer, waiters, .. } = self.nodes[id].running();
        let has_leader = peer.leader().is_some();
        if std::mem::replace(&mut waiters.had_leader, has_leader) && !has_leader {
            peer.machine().listeners().wake_all();
        }

        for (client, WaitingClient { wait, .. }) in waiters.clients.iter_mut().enumerate() {
            if let Some(wait) = wait
                && wait.wake_signal.take_signal()
                && wait.stage == Stage::Asleep
            {
                wait.stage = Stage::Woken;
                self.engine.count(Counter::WaitersWoken);
                self.engine.schedule_within(WAKING_TAKES, Event::WaiterWakes { process, client });
            }
        }
        self.check_no_wake_up_is_lost(id, queue);
    }

    fn awaited_queue(&self) -> Queue {
        self.config.workload.awaited_queue.expect("the run has waiters")
    }

    fn client(&mut self, id: PeerId, client: usize) -> &mut WaitingClient {
        &mut self.nodes[id].running().waiters.clients[client]
    }
}
