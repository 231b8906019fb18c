//! The gate for new commands: each node states a level, and a call returns the lowest of all members.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};

use oarlock_raft::{PeerId, ReadError, StateMachine};
use oarlock_rpc::{Call, Method, ReplySlot, Service, UnknownMethod};

use super::Node;
use super::anywhere::call;

/// Replies with the node's level, as four bytes in little-endian order.
const STATED_LEVEL: Method = Method::urgent("Level.Stated");

/// The level of a node that has stated none, or that does not answer.
const LEVEL_MIN: u32 = 1;

/// The level that this node states, and the service that tells it to the other members.
#[derive(Default)]
pub(super) struct StatedLevel(AtomicU32);

impl StatedLevel {
    fn get(&self) -> u32 {
        self.0.load(Ordering::Acquire).max(LEVEL_MIN)
    }
}

impl Service for StatedLevel {
    fn handle(&self, method: &str, _: &[u8], reply: ReplySlot) -> Result<(), UnknownMethod> {
        if method != STATED_LEVEL.name {
            return Err(UnknownMethod(method.to_owned()));
        }
        reply.reply(self.get().to_le_bytes().to_vec());
        Ok(())
    }
}

impl<M: StateMachine> Node<M> {
    /// States which commands this build of your program knows, as a number that you raise with each
    /// new kind of command. Until this call a node states 1, and so does a lower number.
    pub fn set_level(&self, level: u32) {
        self.level.0.store(level, Ordering::Release);
    }

    /// Asks all members for their [levels](Self::set_level), and returns the lowest. A command of that
    /// level can be submitted: every node that receives the log knows it.
    ///
    /// Learners count too. A member that does not answer counts as 1, and so does a member that runs
    /// Oarlock 0.1.0. The result therefore falls while a node is down; to keep a level once it is
    /// reached, record it in your state with a command.
    ///
    /// The call fails like a [`read`](Self::read) if there is no leader.
    pub fn lowest_level(&self) -> Result<u32, ReadError> {
        // After a read, this node's log has every change of members that was committed before.
        let deadline = oarlock_sync::deadline_in(self.timeout);
        self.read_until(|_| (), deadline)?;

        let raft = self.replicated.raft();
        let ask = |(member, end)| (member, call(end, STATED_LEVEL, Vec::new()));
        let mut asked: BTreeMap<PeerId, Call> = raft.ends().into_iter().map(ask).collect();
        asked.remove(&self.id);

        let mut levels = BTreeMap::from([(self.id, self.level.get())]);
        for (member, asked) in asked {
            let answer = asked.wait_until(deadline).ok().flatten();
            if let Some(bytes) = answer.and_then(|bytes| bytes.try_into().ok()) {
                levels.insert(member, u32::from_le_bytes(bytes));
            }
        }

        // The members are read last, so that one which was added meanwhile counts as 1.
        let level_of = |member| levels.get(&member).copied().unwrap_or(LEVEL_MIN);
        Ok(raft.configuration().members().into_iter().map(level_of).min().unwrap_or(LEVEL_MIN))
    }
}
