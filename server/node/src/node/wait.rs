//! Lets a caller at any node sleep until the state meets its condition.

use std::time::Instant;

use oarlock_raft::{ReadError, StateMachine};

use super::Node;

impl<M: StateMachine> Node<M> {
    /// Waits until `condition` gives a result for the state, and returns that result. Returns `None` at the
    /// `deadline`. The caller sleeps between changes, and sends no message meanwhile.
    ///
    /// The first check is a linearizable [`read`](Self::read), and fails like one if no majority replies before the
    /// deadline. After that, `condition` is called whenever this node has applied more commands, possibly several at
    /// once, so it may miss a state that lasts only briefly. Wait for a condition that persists. Other callers see the
    /// same state, so use a command to act on it.
    ///
    /// `condition` runs on the calling thread while no command is applied. It should be short, and must not call
    /// the node.
    ///
    /// ```
    #[doc = include_str!("example_setup.txt")]
    /// let deadline = Instant::now() + Duration::from_secs(60);
    /// let seen = std::thread::scope(|scope| {
    ///     scope.spawn(|| node.execute(Add(3)));
    ///     node.wait_for_state(|counter| (counter.0 > 0).then_some(counter.0), deadline)
    /// })?;
    /// assert_eq!(seen, Some(3));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn wait_for_state<R>(
        &self,
        condition: impl FnMut(&M) -> Option<R>,
        deadline: Instant,
    ) -> Result<Option<R>, ReadError> {
        if deadline <= Instant::now() {
            return Ok(None);
        }
        self.read_until(|_| (), deadline)?;
        match self.replicated.wait_for_stale_state(condition, deadline) {
            Err(ReadError::TimedOut) => Ok(None),
            result => result.map(Some),
        }
    }
}
