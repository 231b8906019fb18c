//! The client's side: finds the leader among the replicas of one service.

use std::time::Duration;

use oarlock_lab::{Directory, End, Rpc, rt};

use super::replica::Refusal;

/// The pause before a request is tried again, which leaves time for an election or a move.
const PAUSE: Duration = Duration::from_millis(100);

/// The ends to the replicas of one service.
pub struct Caller {
    servers: Vec<End>,
    /// The server that answered last.
    leader: usize,
    /// An attempt has ended without an answer, and may have taken effect.
    is_in_doubt: bool,
}

impl Caller {
    /// A caller with these ends.
    pub fn new(servers: Vec<End>) -> Self {
        Self { servers, leader: 0, is_in_doubt: false }
    }

    /// A caller of the servers with these names.
    pub fn of(directory: &Directory, names: &[String]) -> Self {
        Self::new(names.iter().map(|name| directory.end(name)).collect())
    }

    /// Asks each server at most once. Returns the first answer, or else `None` after a pause.
    pub fn try_each<T>(&mut self, args: &impl Rpc<Reply = Result<T, Refusal>>) -> Option<T> {
        for _ in 0..self.servers.len() {
            match self.servers[self.leader].call(args) {
                Some(Ok(answer)) => return Some(answer),
                Some(Err(Refusal::NotLeader)) => {}
                Some(Err(Refusal::TimedOut)) | None => self.is_in_doubt = true,
            }
            self.leader = (self.leader + 1) % self.servers.len();
        }
        Self::pause();
        None
    }

    /// Returns whether any attempt since the last call of this method got no answer, and so may
    /// have taken effect. Resets that flag.
    pub fn take_doubt(&mut self) -> bool {
        std::mem::take(&mut self.is_in_doubt)
    }

    /// Waits before the next attempt.
    pub fn pause() {
        rt::sleep(PAUSE);
    }
}
