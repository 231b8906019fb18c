//! Feature gating for new commands: each node declares a feature level, and a call returns the lowest level among all
//! members.

use std::collections::BTreeMap;

use oarlock_raft::{PeerId, ReadError, StateMachine};
use oarlock_rpc::Call;

use super::Node;
use super::stated_level::{LEVEL_MIN, STATED_LEVEL};

/// # New kinds of commands
impl<M: StateMachine> Node<M> {
    /// Declares which commands this build of your program supports, as a number that you raise with each new kind of
    /// command. The default and minimum is 1.
    pub fn set_level(&self, level: u32) {
        self.level.set(level);
    }

    /// Asks all members for their [levels](Self::set_level), and returns the lowest. A command of that
    /// level can be submitted: every node that receives the log knows it.
    ///
    /// Learners count too. A member that does not answer counts as 1. The result therefore falls
    /// while a node is down; to keep a level once it is reached, record it in your state with
    /// a command.
    ///
    /// The call fails like a [`read`](Self::read) if there is no leader.
    pub fn lowest_level(&self) -> Result<u32, ReadError> {
        // After a linearizable read, this node's log contains every membership change that was committed before it.
        let deadline = oarlock_sync::deadline_in(self.timeout);
        self.read_until(|_| (), deadline)?;

        let raft = self.replicated.raft();
        let ends = raft.ends();
        let mut asked: BTreeMap<PeerId, Call> =
            ends.iter().map(|(id, end)| (*id, end.inquire(STATED_LEVEL, Vec::new()))).collect();
        asked.remove(&self.id);

        let mut levels = BTreeMap::from([(self.id, self.level.get())]);
        for (member, asked) in asked {
            let answer = asked.wait_until(deadline).ok().flatten();
            if let Some(bytes) = answer.and_then(|bytes| bytes.try_into().ok()) {
                levels.insert(member, u32::from_le_bytes(bytes));
            }
        }

        // Read the membership only after the replies have arrived. A member that was added in the meantime has not been
        // asked, and so counts as level 1.
        let level_of = |member| levels.get(&member).copied().unwrap_or(LEVEL_MIN);
        Ok(raft.configuration().members().into_iter().map(level_of).min().unwrap_or(LEVEL_MIN))
    }
}
