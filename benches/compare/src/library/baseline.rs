//! The baseline for the comparison of Raft libraries: three threads that only pass commands to each
//! other, without a consensus protocol, a log or a codec.
//!
//! The leader takes all commands from its inbox and sends them to both followers as one batch. It
//! answers the callers when one follower has acknowledged the batch. Batches are pipelined.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use oarlock_rpc::{Promise, promise};

use super::System;
use super::command::{Answer, Applied, Tally, command};
use super::inbox::Inbox;
use super::window::Window;

type Commands = Arc<Vec<Vec<u8>>>;

enum Input {
    Command(Vec<u8>, Promise<Answer>),
    Commands(Vec<Vec<u8>>, Arc<Window>),
    Acknowledged(u64),
}

enum Waiter {
    One(Promise<Answer>),
    Window(Arc<Window>, usize),
}

struct Batch {
    commands: Commands,
    waiters: Vec<Waiter>,
}

/// A leader thread and two follower threads.
pub struct Baseline {
    leader: Arc<Inbox<Input>>,
    followers: Vec<Arc<Inbox<(u64, Commands)>>>,
    applied: Vec<Arc<Applied>>,
    threads: Vec<JoinHandle<()>>,
}

impl Baseline {
    /// Starts the threads.
    pub fn start() -> Self {
        let leader = Arc::new(Inbox::new());
        let applied: Vec<Arc<Applied>> = (0..3).map(|_| Arc::default()).collect();
        let mut followers = Vec::new();
        let mut threads = Vec::new();
        for applied in &applied[1..] {
            let inbox = Arc::new(Inbox::new());
            let to_leader = Arc::clone(&leader);
            followers.push(Arc::clone(&inbox));
            let mut tally = Tally::new(Arc::clone(applied));
            threads.push(thread::spawn(move || follow(&inbox, &to_leader, &mut tally)));
        }
        let mut tally = Tally::new(Arc::clone(&applied[0]));
        let inbox = Arc::clone(&leader);
        let to = followers.clone();
        threads.push(thread::spawn(move || lead(&inbox, &to, &mut tally)));
        Self { leader, followers, applied, threads }
    }
}

fn follow(inbox: &Inbox<(u64, Commands)>, to_leader: &Inbox<Input>, tally: &mut Tally) {
    let mut batches = Vec::new();
    while inbox.take(&mut batches, None) {
        let Some(&(last, _)) = batches.last() else { continue };
        to_leader.push(Input::Acknowledged(last));
        for (_, commands) in batches.drain(..) {
            for command in commands.iter() {
                tally.apply(command);
            }
        }
    }
}

fn lead(inbox: &Inbox<Input>, followers: &[Arc<Inbox<(u64, Commands)>>], tally: &mut Tally) {
    let mut inputs = Vec::new();
    let mut waiting: VecDeque<Batch> = VecDeque::new();
    let mut sent = 0;
    let mut answered = 0;
    while inbox.take(&mut inputs, None) {
        let mut commands = Vec::new();
        let mut waiters = Vec::new();
        let mut acknowledged = answered;
        for input in inputs.drain(..) {
            match input {
                Input::Command(command, promise) => {
                    commands.push(command);
                    waiters.push(Waiter::One(promise));
                }
                Input::Commands(more, window) => {
                    waiters.push(Waiter::Window(window, more.len()));
                    commands.extend(more);
                }
                Input::Acknowledged(last) => acknowledged = acknowledged.max(last),
            }
        }

        if !commands.is_empty() {
            sent += 1;
            let commands = Arc::new(commands);
            for inbox in followers {
                inbox.push((sent, Arc::clone(&commands)));
            }
            waiting.push_back(Batch { commands, waiters });
        }

        while answered < acknowledged {
            answered += 1;
            let batch = waiting.pop_front().expect("an acknowledged batch was sent");
            answer(batch, tally);
        }
    }
}

fn answer(Batch { commands, waiters }: Batch, tally: &mut Tally) {
    let mut answers = commands.iter().map(|command| tally.apply(command));
    for waiter in waiters {
        match waiter {
            Waiter::One(promise) => promise.keep(answers.next().expect("one for each")),
            Waiter::Window(window, count) => window.answered(answers.by_ref().take(count)),
        }
    }
}

impl System for Baseline {
    fn submit(&self, number: u64) -> Answer {
        let (promise, answer) = promise();
        self.leader.push(Input::Command(command(number), promise));
        answer.wait().expect("the threads run")
    }

    fn submit_all(&self, first: u64, count: u64, window: &Arc<Window>) {
        let commands = (first..first + count).map(command).collect();
        self.leader.push(Input::Commands(commands, Arc::clone(window)));
    }

    fn applied(&self) -> Vec<Arc<Applied>> {
        self.applied.clone()
    }
}

impl Drop for Baseline {
    fn drop(&mut self) {
        self.leader.close();
        self.followers.iter().for_each(|inbox| inbox.close());
        for thread in self.threads.drain(..) {
            assert!(
                thread.join().is_ok() || thread::panicking(),
                "a thread of the baseline panicked"
            );
        }
    }
}
