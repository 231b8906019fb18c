//! Membership changes at any node. A follower forwards the change to the leader.

use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_raft::{Change, ChangeError, ChangeState, Configuration, PeerId, StateMachine};
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::{End, Method};

use super::Node;
use super::anywhere::{Leader, NotAccepted, call, log_malformed_reply};
use super::leading::{ADD_LEARNER, AddLearner, CHANGE_MEMBERS, ChangeMembers, Changed};

/// The longest time that the leader waits for a membership change before it replies with the change's current state. It
/// is well below the RPC timeout, so that the reply arrives before the call fails.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(1);

/// # Members and backups
impl<M: StateMachine> Node<M> {
    /// Adds, removes or replaces members through the current leader, and returns the new members. Start a new
    /// node first, as one that [joins](crate::SiteOptions::joins). Repeating an unfinished change resumes it;
    /// [`Raft::change_membership`](oarlock_raft::Raft::change_membership) has the details.
    ///
    /// ```
    #[doc = include_str!("example_setup.txt")]
    /// # let address = free_address();
    /// let id = PeerId(2);
    /// let mut site = SiteOptions::new(id, [(id, address.clone())].into(), dir.join("node-2"));
    /// site.joins = true;
    /// site.cluster_id = node.cluster_id();
    /// let second = Node::start(&site, Once::new(Counter::default()), ReplicatedOptions::default())?;
    ///
    /// let change = Change::default().adding(id, address);
    /// assert!(node.change_membership(&change, Duration::from_secs(60))?.is_voter(id));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn change_membership(
        &self,
        change: &Change,
        timeout: Duration,
    ) -> Result<Configuration, ChangeError> {
        let deadline = oarlock_sync::deadline_in(timeout);
        let changed = self.ask_leader(deadline, |leader, _| {
            let changed = match leader {
                Leader::Local => self.replicated.change_membership(change, time_left(deadline)),
                Leader::Remote(end) => {
                    change_at(&end, CHANGE_MEMBERS, deadline, |wait| ChangeMembers {
                        change: change.clone(),
                        wait_millis: wait.as_millis() as u64,
                        is_last: wait < LEADER_WAIT_MAX,
                    })?
                }
            };
            (!matches!(changed, Err(ChangeError::NotLeader { .. }))).then_some(changed)
        });
        changed.unwrap_or_else(|not_accepted| match not_accepted {
            NotAccepted::NoLeader(leader) => Err(ChangeError::NotLeader { leader }),
            // This node may have stopped because the change removed it. Then the change is done.
            NotAccepted::Stopped(_) => self.replicated.change_membership(change, Duration::ZERO),
        })
    }

    /// The cluster's id, which a joining node needs as its [`SiteOptions::cluster_id`](crate::SiteOptions::cluster_id).
    /// A node [on a transport of the program's own](Self::start_on) has none.
    pub fn cluster_id(&self) -> Option<u64> {
        self.cluster_id
    }

    /// Adds a member that never votes, through the current leader: see
    /// [`Raft::add_learner`](oarlock_raft::Raft::add_learner). It takes commands and reads like any node.
    pub fn add_learner(
        &self,
        id: PeerId,
        address: &str,
        timeout: Duration,
    ) -> Result<Configuration, ChangeError> {
        let deadline = oarlock_sync::deadline_in(timeout);
        let added = self.ask_leader(deadline, |leader, _| {
            let added = match leader {
                Leader::Local => {
                    self.replicated.raft().add_learner(id, address, time_left(deadline))
                }
                Leader::Remote(end) => change_at(&end, ADD_LEARNER, deadline, |wait| AddLearner {
                    id,
                    address: address.to_owned(),
                    wait_millis: wait.as_millis() as u64,
                })?,
            };
            (!matches!(added, Err(ChangeError::NotLeader { .. }))).then_some(added)
        });
        added.unwrap_or_else(|not_accepted| match not_accepted {
            NotAccepted::NoLeader(leader) => Err(ChangeError::NotLeader { leader }),
            NotAccepted::Stopped(stopped) => Err(stopped.into()),
        })
    }
}

fn time_left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(oarlock_sync::now())
}

/// Asks the leader at `end` for the change repeatedly, until it is done or refused.
///
/// Returns `None` if the leader does not reply or has stopped. `request` builds each request from the time that the
/// leader may wait before it replies.
fn change_at<R: Wire>(
    end: &Arc<dyn End>,
    method: Method,
    deadline: Instant,
    request: impl Fn(Duration) -> R,
) -> Option<Result<Configuration, ChangeError>> {
    loop {
        let wait = time_left(deadline).min(LEADER_WAIT_MAX);
        let args = codec::encode(&request(wait)).expect("a change fits a message");
        let asked = call(Arc::clone(end), method, args);

        // A transport supplied by the embedding program may have no timeout.
        let reply =
            asked.wait_until(oarlock_sync::deadline_in(wait + 2 * LEADER_WAIT_MAX)).ok()??;
        let answer = codec::decode::<Changed>(&reply).inspect_err(log_malformed_reply).ok()?;
        match answer {
            Ok(ChangeState::Done(configuration)) => return Some(Ok(configuration)),
            // The next leader will know the state of the change.
            Err(ChangeError::Stopped(_)) => return None,
            Err(ChangeError::TimedOut { .. }) if wait == LEADER_WAIT_MAX => {}
            Err(error) => return Some(Err(error)),
            Ok(ChangeState::CatchingUp(_) | ChangeState::Committing(_)) => {}
        }
    }
}
