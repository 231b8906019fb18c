//! The load generator's event loop.
//!
//! A run has up to three phases. The first writes every key once, the second is the warm-up and the measurement, and
//! the third removes the written keys. The first and third phase, which send one request for each key, are called
//! *sweeps*.

use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::time::{Duration, Instant};

use anyhow::ensure;
use oarlock_cli::output::remark;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::event::{self, PollFd, PollFlags, Timespec};
use rustix::fd::OwnedFd;
use rustix::io::Errno;

use super::checker::Checker;
use super::connection::{Connection, Pending};
use super::options::RunConfig;
use super::protocol::{Answer, Request};
use super::results::Results;
use super::workload::{Kind, Workload, key_name};

/// The timeout for the initial connections. It is long because they are all opened in a burst, so TCP has to retry some
/// of them.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time-out of a reconnect. It is short, because all other clients wait meanwhile.
const RECONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a client waits before it connects again.
const RECONNECT_AFTER: Duration = Duration::from_millis(10);
/// If a request has waited this long for its reply, the client sends a ping (a *reminder*), and repeats it at this
/// interval. Only ZooKeeper needs that, because it may hold a request back until another one arrives.
const REMIND_AFTER: Duration = Duration::from_millis(100);
/// How long outstanding answers are awaited after the measurement.
const DRAIN_MAX: Duration = Duration::from_secs(5);
/// The longest time for a sweep over all keys.
const SWEEP_MAX: Duration = Duration::from_secs(300);
/// The requests in flight on each connection during a sweep.
const SWEEP_PIPELINE: usize = 16;
/// The removal of the keys is given up when no answer has come for this long.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(2);
/// The shortest sleep of an open loop between due requests.
///
/// An *open loop* (`--rate`) sends requests on a fixed schedule. Waking up for each of 20,000 requests per second would
/// take a fifth of a CPU from nodes on the same machine. A request's latency is still measured from its scheduled time.
const TICK: Duration = Duration::from_micros(500);
/// The most events that one wait returns. The next wait returns the others.
const EVENTS_MAX: usize = 1024;

/// The measured period, which follows the warm-up.
#[derive(Clone, Copy)]
struct MeasuredPeriod {
    begins: Instant,
    ends: Instant,
}

/// One request for each key, before or after the measurement.
struct Sweep {
    kind: Kind,
    keys: std::ops::Range<usize>,
}

struct Driver<'a> {
    config: &'a RunConfig,
    workload: Workload,
    checker: Checker,
    poll: OwnedFd,
    /// The events of the last wait.
    events: Vec<Event>,
    /// A client is `None` from the loss of its connection until it has reconnected.
    clients: Vec<Option<Connection>>,
    /// The clients that must reconnect, with their times, earliest first.
    lost: VecDeque<(Instant, usize)>,
    /// The number of connection attempts so far.
    connects: usize,
    /// Keys that are still to be written or removed.
    sweep: Option<Sweep>,
    /// For each key, whether a write of it has been sent.
    written: Vec<bool>,
    /// When to check next for overdue replies, and to ping their servers. `None` if the protocol does not need that.
    reminds_at: Option<Instant>,
    /// With `--rate`: the scheduled times of the requests that are due, but have not been sent because all clients were
    /// busy.
    backlog: VecDeque<Instant>,
    /// When the open loop's next request is due.
    due: Instant,
    /// With `--rate`: the earliest time at which the event loop wakes up to send scheduled requests. See `TICK`.
    next_tick: Instant,
    /// Where to look for an idle client first.
    next_idle: usize,
    period: Option<MeasuredPeriod>,
    last_answer: Instant,
    results: Results,
}

/// Runs the benchmark.
pub(super) fn run(config: &RunConfig, workload: Workload) -> anyhow::Result<Results> {
    let now = Instant::now();
    if config.interval.is_some() {
        // By default the kernel may oversleep by 50 µs. If this call fails, timing is only less
        // exact.
        _ = rustix::thread::set_current_timer_slack(NonZeroU64::new(1000));
    }
    let mut driver = Driver {
        checker: Checker::new(workload.keys(), workload.value_bytes(), workload.reads()),
        sweep: workload
            .needs_filling()
            .then(|| Sweep { kind: Kind::Set, keys: 0..workload.keys() }),
        written: vec![false; if config.keeps { 0 } else { workload.keys() }],
        workload,
        config,
        poll: epoll::create(CreateFlags::CLOEXEC)?,
        events: Vec::with_capacity(EVENTS_MAX),
        clients: Vec::new(),
        lost: VecDeque::new(),
        connects: 0,
        reminds_at: config.protocol.needs_reminders().then(|| now + REMIND_AFTER),
        backlog: VecDeque::new(),
        due: now,
        next_tick: now,
        next_idle: 0,
        period: None,
        last_answer: now,
        results: Results::new(config.measured),
    };

    for client in 0..config.clients {
        driver.clients.push(None);
        driver.connect(client)?;
    }

    if driver.sweep.is_some() {
        driver.sweep(SWEEP_MAX)?;
        let errors = &driver.results.errors;
        ensure!(errors.is_empty(), "keys were not written: {errors:?}");
        ensure!(driver.sweep.is_none(), "the keys were not written within {SWEEP_MAX:?}");
        // Benches that measure the nodes' resources wait for this line.
        remark(format_args!("{} keys are written", driver.workload.keys()));
    }

    driver.measure()?;
    if !config.keeps {
        driver.remove()?;
    }
    for connection in driver.clients.iter_mut().flatten() {
        connection.say_goodbye();
    }
    Ok(driver.results)
}

impl Driver<'_> {
    fn connect(&mut self, client: usize) -> anyhow::Result<()> {
        // Choose the node. The added offset grows with the number of connection attempts, so that a client that keeps
        // reconnecting tries other nodes.
        let RunConfig { targets, clients, .. } = self.config;
        let target = &targets[(client + self.connects / clients) % targets.len()];
        let is_first = self.connects < self.config.clients;
        let timeout = if is_first { CONNECT_TIMEOUT } else { RECONNECT_TIMEOUT };
        self.connects += 1;
        let connection = Connection::open(target, self.config, timeout)?;
        let token = EventData::new_u64(client as u64);
        epoll::add(&self.poll, connection.stream.socket(), token, EventFlags::IN)?;
        self.clients[client] = Some(connection);
        // A client that reconnects resumes at once. The first connections wait for the start.
        if !is_first {
            self.refill(client);
        }
        self.send(client);
        Ok(())
    }

    /// Runs the current `Sweep`, which writes or removes every key. Returns when the sweep is done, when a request
    /// fails, or when no reply has arrived for `timeout`.
    fn sweep(&mut self, timeout: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + SWEEP_MAX;
        self.last_answer = Instant::now();
        self.start_requests();
        while let Some(sweep) = &self.sweep {
            let nothing_open = self.clients.iter().flatten().all(|c| c.pending.is_empty());
            if sweep.keys.is_empty() && nothing_open {
                self.sweep = None;
                break;
            }
            let until = deadline.min(self.last_answer + timeout);
            if !self.results.errors.is_empty() || Instant::now() >= until {
                break;
            }
            self.turn(until)?;
        }
        Ok(())
    }

    /// Removes the written keys. Errors of the removal do not count in the results.
    fn remove(&mut self) -> anyhow::Result<()> {
        let errors = std::mem::take(&mut self.results.errors);
        self.period = None;
        self.sweep = Some(Sweep { kind: Kind::Remove, keys: 0..self.workload.keys() });
        self.sweep(REMOVAL_TIMEOUT)?;
        if self.sweep.is_some() {
            let why = self.results.errors.keys().next().map_or("no answer", |error| error);
            remark(format_args!("some keys named bench:… are still in the store: {why}"));
        }
        self.results.errors = errors;
        Ok(())
    }

    fn measure(&mut self) -> anyhow::Result<()> {
        let now = Instant::now();
        let begins = now + self.config.warmup;
        let ends = begins + self.config.measured;
        self.period = Some(MeasuredPeriod { begins, ends });
        self.due = now;
        self.start_requests();
        while Instant::now() < ends {
            self.turn(ends)?;
        }
        self.note_silence(ends);

        let deadline = ends + DRAIN_MAX;
        while self.clients.iter().flatten().any(|c| !c.pending.is_empty())
            && Instant::now() < deadline
        {
            self.turn(deadline)?;
        }
        Ok(())
    }

    /// One iteration of the event loop: waits for a socket or a timer, at most until `deadline`, and handles it.
    fn turn(&mut self, deadline: Instant) -> anyhow::Result<()> {
        let mut until = deadline;
        if let Some((at, _)) = self.lost.front() {
            until = until.min(*at);
        }
        if let Some(at) = self.reminds_at {
            until = until.min(at);
        }
        // Wake up for the next scheduled request, unless earlier ones are still waiting for an idle client. The next
        // one could not be sent then anyway.
        if self.is_open_loop() && self.backlog.is_empty() && self.is_sending(Instant::now()) {
            until = until.min(self.due.max(self.next_tick));
        }

        let wait = until.saturating_duration_since(Instant::now());
        let timeout = Timespec {
            tv_sec: i64::try_from(wait.as_secs()).unwrap_or(i64::MAX),
            tv_nsec: i64::from(wait.subsec_nanos()),
        };
        self.wait(&timeout)?;

        for at in 0..self.events.len() {
            let data = self.events[at].data;
            self.serve(data.u64() as usize);
        }
        let now = Instant::now();

        while self.lost.front().is_some_and(|(at, _)| *at <= now) {
            let (_, client) = self.lost.pop_front().expect("looked at");
            if self.connect(client).is_err() {
                self.lost.push_back((Instant::now() + RECONNECT_AFTER, client));
            }
        }
        if self.config.interval.is_some() {
            self.start_requests();
        }
        self.remind(now);
        Ok(())
    }

    /// Waits until sockets are ready or `timeout` has passed, and fills [`Driver::events`].
    fn wait(&mut self, timeout: &Timespec) -> anyhow::Result<()> {
        let ignore_interrupt = |result| match result {
            Ok(_) | Err(Errno::INTR) => Ok(()),
            Err(error) => Err(error),
        };
        // `epoll::wait` rounds its timeout to milliseconds, which is too coarse for sending at a fixed rate. In that
        // mode, sleep in `poll` on the epoll descriptor instead, and then fetch the events without waiting.
        let is_open = self.is_open_loop();
        if is_open {
            ignore_interrupt(event::poll(
                &mut [PollFd::new(&self.poll, PollFlags::IN)],
                Some(timeout),
            ))?;
        }
        let timeout = if is_open { &Timespec::default() } else { timeout };
        self.events.clear();
        let room = rustix::buffer::spare_capacity(&mut self.events);
        Ok(ignore_interrupt(epoll::wait(&self.poll, room, Some(timeout)))?)
    }

    /// Prompts the nodes whose answers are late.
    fn remind(&mut self, now: Instant) {
        if self.reminds_at.is_none_or(|at| now < at) {
            return;
        }
        self.reminds_at = Some(now + REMIND_AFTER);
        for client in 0..self.clients.len() {
            if let Some(connection) = &mut self.clients[client] {
                connection.remind(now, REMIND_AFTER);
                self.send(client);
            }
        }
    }

    /// Sweeps always run as a closed loop.
    fn is_open_loop(&self) -> bool {
        self.config.interval.is_some() && self.sweep.is_none()
    }

    /// Whether new requests are still being started.
    fn is_sending(&self, now: Instant) -> bool {
        self.sweep.is_some() || self.period.is_some_and(|period| now < period.ends)
    }

    /// Serves a client whose socket is readable or writable.
    fn serve(&mut self, client: usize) {
        let Some(connection) = &mut self.clients[client] else { return };
        if let Err(error) = connection.receive() {
            return self.drop_connection(client, &error.to_string());
        }
        loop {
            let Some(connection) = &mut self.clients[client] else { return };
            match connection.next_answer() {
                Ok(Some((pending, answer))) => self.answered(pending, answer),
                Ok(None) => break,
                Err(error) => return self.drop_connection(client, &error),
            }
        }
        self.refill(client);
        self.send(client);
    }

    fn answered(&mut self, pending: Pending, answer: Answer) {
        let now = Instant::now();
        let measured =
            self.period.is_some_and(|period| (period.begins..period.ends).contains(&now));
        if measured {
            self.note_silence(now);
        }
        self.last_answer = now;

        let checked = match (pending.kind, answer) {
            (_, Answer::Error(text)) => return self.results.count_error(&text),
            (Kind::Set, Answer::Done) => {
                self.checker.answered(pending.key, pending.number, now);
                Ok(())
            }
            (Kind::Ping | Kind::Remove, Answer::Done) => Ok(()),
            (Kind::Get, Answer::Value(found)) => {
                self.checker.check(pending.key, pending.settled, found.as_deref())
            }
            (kind, answer) => Err(format!("{kind:?} is answered by {answer:?}")),
        };
        match checked {
            Err(wrong) => self.results.note_wrong(wrong),
            Ok(()) if measured => {
                self.results.record(pending.kind, now.saturating_duration_since(pending.since));
            }
            Ok(()) => {}
        }
    }

    /// Records the time from the last reply until `now` as a pause in the service. Time before the measured period does
    /// not count, because with many keys or connections the first request is sent late.
    fn note_silence(&mut self, now: Instant) {
        let begins = self.period.map_or(now, |period| period.begins);
        let silent = now.saturating_duration_since(self.last_answer.max(begins));
        self.results.note_pause(silent);
    }

    fn drop_connection(&mut self, client: usize, why: &str) {
        let Some(connection) = self.clients[client].take() else { return };
        for _ in &connection.pending {
            self.results.count_error("connection");
        }
        if connection.pending.is_empty() {
            log::debug!("a connection was lost: {why}");
        }
        self.lost.push_back((Instant::now() + RECONNECT_AFTER, client));
    }

    /// Starts new requests. With `--rate` (an open loop), it starts those whose scheduled time has come. Otherwise it
    /// starts requests on every idle client.
    fn start_requests(&mut self) {
        let now = Instant::now();
        if !self.is_open_loop() {
            for client in 0..self.clients.len() {
                let busy = self.clients[client].as_ref().is_none_or(|c| !c.pending.is_empty());
                if !busy {
                    self.refill(client);
                    self.send(client);
                }
            }
            return;
        }

        let interval = self.config.interval.expect("the open loop has one");
        while self.due <= now && self.is_sending(now) {
            self.backlog.push_back(self.due);
            self.due += interval;
            self.next_tick = now + TICK;
        }
        while let Some(&since) = self.backlog.front() {
            let Some(client) = self.idle_client() else { return };
            self.backlog.pop_front();
            self.start_request(client, since);
            self.send(client);
        }
    }

    fn idle_client(&mut self) -> Option<usize> {
        let count = self.clients.len();
        let is_idle = |client: &usize| {
            self.clients[*client].as_ref().is_some_and(|c| c.pending.len() < self.config.pipeline)
        };
        let found = (0..count).map(|step| (self.next_idle + step) % count).find(is_idle)?;
        self.next_idle = found + 1;
        Some(found)
    }

    /// Starts requests on one client until its pipeline is full.
    fn refill(&mut self, client: usize) {
        let now = Instant::now();
        let takes_many = self.sweep.is_some() && self.config.protocol.supports_pipelining();
        let pipeline = if takes_many { SWEEP_PIPELINE } else { self.config.pipeline };
        loop {
            let Some(connection) = &self.clients[client] else { return };
            if connection.pending.len() >= pipeline || !self.is_sending(now) {
                return;
            }
            let since = match self.config.interval {
                Some(_) if self.sweep.is_none() => match self.backlog.pop_front() {
                    Some(since) => since,
                    None => return,
                },
                _ => now,
            };
            if !self.start_request(client, since) {
                return;
            }
        }
    }

    /// Queues the next request on a client. Returns `false` if the sweep has no keys left.
    fn start_request(&mut self, client: usize, since: Instant) -> bool {
        let (kind, key) = match &mut self.sweep {
            Some(Sweep { kind, keys }) => {
                let is_to_do = |&key: &usize| *kind != Kind::Remove || self.written[key];
                let Some(key) = keys.find(is_to_do) else { return false };
                (*kind, key)
            }
            None => self.workload.draw(),
        };
        let now = Instant::now();

        let name = key_name(key);
        let mut pending = Pending { kind, key, number: 0, settled: None, since };
        let connection = self.clients[client].as_mut().expect("it was looked at");
        match kind {
            Kind::Remove => connection.queue(Request::Remove { key: &name }, pending),
            Kind::Set => {
                if let Some(written) = self.written.get_mut(key) {
                    *written = true;
                }
                pending.number = self.checker.begin(key, now);
                let value = self.checker.value(pending.number, &name);
                connection.queue(Request::Set { key: &name, value }, pending);
            }
            Kind::Get => {
                pending.settled = self.checker.settled(key);
                connection.queue(Request::Get { key: &name }, pending);
            }
            Kind::Ping => connection.queue(Request::Ping, pending),
        }
        true
    }

    /// Sends a client's queued bytes. If the socket's send buffer is full, epoll is told to report when the socket is
    /// writable again.
    fn send(&mut self, client: usize) {
        let Some(connection) = &mut self.clients[client] else { return };
        let sent = connection.send().and_then(|is_left| {
            let mut flags = EventFlags::IN;
            flags.set(EventFlags::OUT, is_left);
            if is_left != connection.waits_for_room {
                connection.waits_for_room = is_left;
                let token = EventData::new_u64(client as u64);
                epoll::modify(&self.poll, connection.stream.socket(), token, flags)?;
            }
            Ok(())
        });
        if let Err(error) = sent {
            self.drop_connection(client, &error.to_string());
        }
    }
}
