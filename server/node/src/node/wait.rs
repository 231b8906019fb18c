//! Lets a caller at any node sleep until the state meets its condition.

use std::time::Instant;

use oarlock_raft::{ReadError, StateMachine};

use super::Node;

impl<M: StateMachine> Node<M> {
    /// Waits until `condition` gives a result for the state, and returns that result. Returns `None` at the
    /// `deadline`. The caller sleeps between changes, and sends no message meanwhile.
    ///
    /// The first check is a linearizable [`read`](Self::read). If no majority replies before the deadline, the call
    /// fails with [`ReadError::TimedOut`] only if it has waited for at least the options' time-out. A shorter wait
    /// returns `None`, because its deadline may merely have fallen into an election.
    ///
    /// After the first check, `condition` is called whenever this node has applied more commands, possibly several at
    /// once, so it may miss a state that lasts only briefly. Wait for a condition that persists. Other callers see the
    /// same state, so use a command to act on it. Every command wakes every caller of this method, so use
    /// [`wait_for_key`](Self::wait_for_key) if there are many.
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
        self.read_and_wait(deadline, || self.replicated.wait_for_stale_state(condition, deadline))
    }

    /// Like [`wait_for_state`](Self::wait_for_state), but calls `condition` again only after a command that may have
    /// changed `key`, or after a snapshot from the leader. A command then costs the same however many callers wait for
    /// other keys.
    ///
    /// The state machine names the keys of each command in [`changed_keys`](StateMachine::changed_keys). If it does
    /// not implement that method, every command wakes the caller. `condition` must depend only on the part of the
    /// state that `key` stands for.
    ///
    /// ```
    #[doc = include_str!("example_setup.txt")]
    /// /// The names of the finished jobs. A command adds one.
    /// #[derive(Default, serde::Serialize, serde::Deserialize)]
    /// struct Finished(std::collections::BTreeSet<String>);
    /// impl Wire for Finished {}
    ///
    /// impl StateMachine for Finished {
    ///     type Command = String;
    ///     type Output = ();
    ///     fn apply(&mut self, _id: EntryId, job: String) { self.0.insert(job); }
    ///     fn changed_keys(&self, job: &String) -> Option<Vec<Vec<u8>>> { Some(vec![job.as_bytes().to_vec()]) }
    /// #   fn snapshot(&self) -> Vec<u8> { codec::encode(self).unwrap() }
    /// #   fn restore(&mut self, bytes: &[u8]) -> Result<(), RestoreError> { Ok(*self = codec::decode(bytes)?) }
    /// }
    ///
    /// # let site = SiteOptions::new(PeerId(1), [(PeerId(1), free_address())].into(), dir.join("jobs"));
    /// let node = Node::start(&site, Once::new(Finished::default()), ReplicatedOptions::default())?;
    /// let deadline = Instant::now() + Duration::from_secs(30);
    /// let seen = std::thread::scope(|scope| {
    ///     // Only the second command wakes the caller.
    ///     scope.spawn(|| ["build", "deploy"].map(|job| node.execute(job.to_owned())));
    ///     node.wait_for_key("deploy", |finished| finished.0.contains("deploy").then_some(()), deadline)
    /// })?;
    /// assert!(seen.is_some());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn wait_for_key<R>(
        &self,
        key: impl AsRef<[u8]>,
        condition: impl FnMut(&M) -> Option<R>,
        deadline: Instant,
    ) -> Result<Option<R>, ReadError> {
        let wait = || self.replicated.wait_for_stale_key(key.as_ref(), condition, deadline);
        self.read_and_wait(deadline, wait)
    }

    /// Brings this node's state up to date with a linearizable read, and then calls `wait`.
    fn read_and_wait<R>(
        &self,
        deadline: Instant,
        wait: impl FnOnce() -> Result<R, ReadError>,
    ) -> Result<Option<R>, ReadError> {
        let remaining = deadline.saturating_duration_since(oarlock_sync::now());
        if remaining.is_zero() {
            return Ok(None);
        }
        match self.read_until(|_| (), deadline) {
            // An ordinary read would still be waiting, for example for an election, so nothing has failed yet.
            Err(ReadError::TimedOut) if remaining < self.timeout => return Ok(None),
            read => read?,
        }
        match wait() {
            Err(ReadError::TimedOut) => Ok(None),
            result => result.map(Some),
        }
    }
}
