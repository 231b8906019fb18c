//! The plan of one run: a sequence of steps, each of which is a command, a read or a fault. To simplify a failing plan,
//! the tester removes steps from it (*shrinking*). Every fault ends by itself after a while, so any step can be removed
//! independently of the others.

use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use oarlock_raft::PeerId;

use crate::engine::random::{micros, millis};
use crate::subject::{Command, Subject};

pub(crate) const NODES: [PeerId; 3] = [PeerId(1), PeerId(2), PeerId(3)];

/// What the clients do about a command whose result is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Retries {
    /// They do not retry it.
    #[default]
    Never,
    /// The clients submit the same command again. The state machine must recognise the duplicate itself.
    Plain,
    /// The state machine is wrapped in `Once`, which deduplicates commands. The clients retry a command with the same
    /// sequence number.
    Once,
}

/// How the clients run the [query](crate::Tester::query).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reads {
    /// With `read`, at any node.
    #[default]
    Linearizable,
    /// The clients use `read_stale`, at any node. The results are still checked for linearizability, so a failure shows
    /// which anomalies a program with such reads can observe.
    Stale,
}

#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// The seed for the run's remaining random choices: the delays and losses of messages, the durations of disk
    /// writes, and which data survives a power cut.
    pub(crate) seed: u64,
    pub(crate) retries: Retries,
    pub(crate) reads: Reads,
    pub(crate) is_network_faulty: bool,
    pub(crate) steps: Vec<Step>,
}

#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) action: Action,
    /// The time until the next step.
    pub(crate) pause: Duration,
}

#[derive(Clone, Debug)]
pub(crate) enum Action {
    Submit {
        command: Arc<Command>,
        loses_answer: bool,
    },
    Read(PeerId),
    Snapshot(Target),
    Kill(Target, Duration),
    CutPower(Target, Duration),
    CutOff(Target, Duration),
    /// The node is cut off, and the others take a snapshot before it comes back.
    LeaveBehind(PeerId, Duration),
    TransferLeadership,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Target {
    Node(PeerId),
    Leader,
    All,
}

/// Generates a random sequence of steps that contains the given number of `commands`.
pub(crate) fn draw_steps(subject: &dyn Subject, commands: usize, random: &mut Rng) -> Vec<Step> {
    let mut actions = Vec::new();
    for _ in 0..commands {
        let command = Arc::new(subject.draw(&mut random.fork()));
        actions.push(Action::Submit { command, loses_answer: random.u8(..10) == 0 });

        let node = NODES[random.usize(..NODES.len())];
        let target = match random.u8(..6) {
            0 => Target::All,
            1 | 2 => Target::Leader,
            _ => Target::Node(node),
        };
        let duration = millis(random.u64(1..15) * 50);
        actions.extend(match random.u8(..40) {
            0..2 => Some(Action::Kill(target, duration)),
            2..4 => Some(Action::CutPower(target, duration)),
            4..6 => Some(Action::CutOff(target, duration)),
            6..9 => Some(Action::LeaveBehind(node, duration)),
            9 => Some(Action::TransferLeadership),
            10..14 => Some(Action::Snapshot(target)),
            14..30 if subject.has_query() => Some(Action::Read(node)),
            _ => None,
        });
    }

    // Choose the pause before the next step. If it is short, the next step overlaps with the messages and disk writes
    // of this one.
    let mut pause =
        || if random.bool() { micros(random.u64(..6_000)) } else { millis(random.u64(20..250)) };
    actions.into_iter().map(|action| Step { action, pause: pause() }).collect()
}

impl Plan {
    /// The command of the step with this number.
    pub(crate) fn command(&self, step: usize) -> &Arc<Command> {
        let Action::Submit { command, .. } = &self.steps[step].action else {
            panic!("step {step} submits nothing");
        };
        command
    }

    pub(crate) fn commands(&self) -> Vec<Arc<Command>> {
        let command_of = |step: &Step| match &step.action {
            Action::Submit { command, .. } => Some(Arc::clone(command)),
            _ => None,
        };
        self.steps.iter().filter_map(command_of).collect()
    }

    /// Shrinks the plan to a simpler one for which `still_fails` is true.
    pub(crate) fn shrunk(mut self, mut still_fails: impl FnMut(&mut Self) -> bool) -> Self {
        let mut try_change = |plan: &mut Self, change: &dyn Fn(&mut Self)| {
            let mut changed = plan.clone();
            change(&mut changed);
            still_fails(&mut changed).then(|| *plan = changed).is_some()
        };
        try_change(&mut self, &|plan| plan.is_network_faulty = false);
        try_change(&mut self, &|plan| {
            plan.steps.retain(|it| matches!(it.action, Action::Submit { .. }));
        });

        let mut count = self.steps.len();
        while count > 0 {
            let len_before = self.steps.len();
            for end in (1..=len_before).rev().step_by(count) {
                try_change(&mut self, &|plan| plan.leave_out(end.saturating_sub(count), end));
            }
            if count > 1 || self.steps.len() == len_before {
                count /= 2;
            }
        }

        for nth in 0..self.steps.len() {
            if let Action::Submit { command, loses_answer: true } = self.steps[nth].action.clone() {
                let plain = Action::Submit { command, loses_answer: false };
                try_change(&mut self, &|plan| plan.steps[nth].action = plain.clone());
            }
        }
        self
    }

    /// Removes the steps `first..end`. Their pauses are added to the preceding step, so the others keep their timing.
    fn leave_out(&mut self, first: usize, end: usize) {
        let pause: Duration = self.steps.drain(first..end).map(|step| step.pause).sum();
        if let Some(before) = self.steps[..first].last_mut() {
            before.pause += pause;
        }
    }
}

impl Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Submit { command, loses_answer: false } => {
                write!(f, "a client submits {command}")
            }
            Self::Submit { command, .. } => {
                write!(f, "a client submits {command}, and its first answer is lost")
            }
            Self::Read(node) => write!(f, "a client reads at node {node}"),
            Self::Snapshot(target) => write!(f, "{target} takes a snapshot"),
            Self::Kill(target, time) => {
                write!(f, "{target} is killed, and starts again after {time:?}")
            }
            Self::CutPower(target, time) => write!(f, "{target} loses power for {time:?}"),
            Self::CutOff(target, time) => write!(f, "{target} is cut off for {time:?}"),
            Self::LeaveBehind(node, time) => write!(
                f,
                "node {node} is cut off for {time:?}, and then the others take a snapshot"
            ),
            Self::TransferLeadership => write!(f, "the leader passes its leadership on"),
        }
    }
}

impl Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(f, "node {id}"),
            Self::Leader => write!(f, "the leader"),
            Self::All => write!(f, "each node"),
        }
    }
}
