//! Clients that never retry a command, never reconnect, and check every reply. This module has no
//! tests.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, ScopedJoinHandle};
use std::time::Duration;

use redis::{Commands as _, Connection, FromRedisValue as _, Value};

use crate::groups::SetOnDrop;
use crate::support::commands::{execute, query};
use crate::support::gateway::Gateway;
use crate::support::processes::wait_for;

const LONG_REPLY_BYTES: usize = 1_000_000;
const LONG_REPLY: &str =
    "return {redis.call('INCR', KEYS[1]), string.rep(string.rep('r', 1000), 1000)}";

/// The clients pause, so that the nodes get enough processor time.
const PACE: Duration = Duration::from_millis(5);

/// A function that runs one round of one kind of client. It gets the client's two connections, and
/// the number of the round, which starts at 1.
type Round = fn(&mut [Connection; 2], u64);

/// The keys have several tags, and so lie in several groups.
const ROUNDS: [Round; 6] = [count, get_long_reply, transact, pass_job, pass_message, invalidate];

pub(super) struct Application<'s> {
    rounds: &'s [AtomicU64; ROUNDS.len()],
    threads: Vec<ScopedJoinHandle<'s, ()>>,
}

impl Application<'_> {
    /// Runs the clients against `gateway` while `scene` runs. Panics if a client has observed
    /// anything other than a pause.
    pub(super) fn during(gateway: &Gateway, scene: impl FnOnce(&Application<'_>)) {
        let (rounds, is_over) = (&Default::default(), &AtomicBool::new(false));
        thread::scope(|scope| {
            let _end = SetOnDrop(is_over);
            let start = |(round, done): (Round, _)| {
                scope.spawn(move || work(gateway, round, done, is_over))
            };
            let application = Application {
                rounds,
                threads: ROUNDS.into_iter().zip(rounds).map(start).collect(),
            };
            application.wait_for_progress();
            scene(&application);
            application.wait_for_progress();
        });
    }

    /// Waits until each client has begun and finished a round.
    #[track_caller]
    pub(super) fn wait_for_progress(&self) {
        let before = self.rounds.each_ref().map(|it| it.load(Ordering::SeqCst));
        wait_for("all clients go on", || {
            assert!(!self.threads.iter().any(ScopedJoinHandle::is_finished), "a client has failed");
            let mut rounds = self.rounds.iter().zip(before);
            rounds.all(|(now, before)| now.load(Ordering::SeqCst) >= before + 2).then_some(())
        });
    }
}

fn work(gateway: &Gateway, round: Round, done: &AtomicU64, is_over: &AtomicBool) {
    let mut connections = [gateway.redis(), gateway.redis()];
    while !is_over.load(Ordering::SeqCst) {
        round(&mut connections, done.load(Ordering::SeqCst) + 1);
        done.fetch_add(1, Ordering::SeqCst);
        thread::sleep(PACE);
    }
}

fn count([redis, reader]: &mut [Connection; 2], number: u64) {
    assert_eq!(redis.incr("{a}count", 1), Ok(number));
    assert_eq!(reader.get("{a}count"), Ok(number));
}

fn get_long_reply([redis, _]: &mut [Connection; 2], number: u64) {
    let (count, text): (u64, Vec<u8>) =
        redis::cmd("EVAL").arg(LONG_REPLY).arg(1).arg("{b}long").query(redis).unwrap();
    assert_eq!((count, text.len()), (number, LONG_REPLY_BYTES));
    thread::sleep(10 * PACE);
}

/// Runs one transaction with `WATCH`. A migration of the watched key's slot is allowed to abort the
/// transaction, just as a change of the key would.
fn transact([redis, _]: &mut [Connection; 2], number: u64) {
    let counts: (u64, u64) = redis::transaction(redis, &["{c}one"], |redis, steps| {
        steps.incr("{c}one", 1).incr("{c}other", 1).query(redis)
    })
    .unwrap();
    assert_eq!(counts, (number, number));
}

fn pass_job([producer, worker]: &mut [Connection; 2], number: u64) {
    worker.send_packed_command(b"BLPOP {d}jobs 0\r\n").unwrap();
    thread::sleep(PACE);
    assert_eq!(producer.rpush("{d}jobs", number), Ok(1));
    let job = <(String, u64)>::from_redis_value(worker.recv_response().unwrap());
    assert_eq!(job.unwrap().1, number);
}

fn pass_message([publisher, subscriber]: &mut [Connection; 2], number: u64) {
    if number == 1 {
        execute(subscriber, "SUBSCRIBE news");
    }
    // Socket.IO waits for as many answers as there are subscribers.
    assert_eq!(query(publisher, "PUBSUB NUMSUB news"), Ok(("news".to_owned(), 1)));
    execute(publisher, &format!("PUBLISH news {number}"));
    let message = <(String, String, u64)>::from_redis_value(subscriber.recv_response().unwrap());
    assert_eq!(message.unwrap().2, number);
}

/// A cache may get unnecessary invalidations, but must never miss one.
fn invalidate([reader, listener]: &mut [Connection; 2], number: u64) {
    if number == 1 {
        let id: u64 = query(listener, "CLIENT ID").unwrap();
        execute(listener, "SUBSCRIBE __redis__:invalidate");
        execute(reader, &format!("CLIENT TRACKING ON REDIRECT {id}"));
    }
    let key = format!("{{f}}cached{number}");
    assert_eq!(reader.get(&key), Ok(Value::Nil));
    execute(reader, &format!("SET {key} 1"));

    let mut next_names = || {
        let message = <(String, String, Option<Vec<String>>)>::from_redis_value(
            listener.recv_response().unwrap(),
        );
        message.unwrap().2
    };
    while next_names().is_some_and(|names| !names.contains(&key)) {}
}
