//! Breadth-first search of all states of a scenario. The first violation that it finds therefore
//! has a trace with the fewest transitions.

use std::fmt;

use indexmap::IndexSet;
use rustc_hash::FxBuildHasher;

use crate::catalog::Catalog;
use crate::scenario::Scenario;
use crate::state::State;
use crate::trace;
use crate::transitions::{Action, Transitions};
use crate::violation::Violation;

/// The search reports its progress each time it has explored this many further states.
const REPORT_INTERVAL_STATES: usize = 1 << 16;

/// How far a search has come.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// The distinct states of the cluster that were found.
    pub states: usize,
    /// How many of those are still to be explored.
    pub queued: usize,
    /// The distinct states of single peers.
    pub peer_states: usize,
    /// The number of transitions on the shortest path to the state that was explored last.
    pub depth: usize,
}

/// Why a scenario has failed.
#[derive(Debug)]
pub enum Failure {
    /// An invariant does not hold.
    Violation {
        /// The invariant's name, and what has happened.
        description: String,
        /// The number of transitions from the first state.
        transitions: usize,
        /// The events that lead to the violation, one per line.
        trace: String,
    },
    /// The search is complete, but has not reached these goals.
    MissedGoals(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Violation { description, transitions, trace } => {
                write!(f, "{trace}violated after {transitions} transitions: {description}")
            }
            Self::MissedGoals(goals) => write!(f, "no state reaches the goals {goals}"),
        }
    }
}

/// Explores all states of `scenario`, and calls `report` from time to time.
pub fn check(scenario: &Scenario, mut report: impl FnMut(Progress)) -> Result<Progress, Failure> {
    let (catalog, empty) = Catalog::new(scenario);
    let mut search =
        Search { catalog, states: IndexSet::default(), parents: Vec::new(), prelude: Vec::new() };
    search.begin(empty)?;

    let mut progress = Progress::default();
    let mut actions = Vec::new();
    let mut successors = Vec::new();
    let mut depth_ends_at = 1;
    let mut next = 0;
    while let Some(&state) = search.states.get_index(next) {
        if next == depth_ends_at {
            progress.depth += 1;
            depth_ends_at = search.states.len();
        }

        let collect = |successor, _: &[Action]| {
            if successor != state {
                successors.push(successor);
            }
        };
        if let Err(violation) =
            Transitions::new(&mut search.catalog, &mut actions, collect).explore(state)
        {
            return Err(search.failure(Some(next), Some(actions), &violation));
        }
        successors.dedup();
        successors.drain(..).try_for_each(|successor| search.add(successor, next))?;

        next += 1;
        progress.states = search.states.len();
        progress.queued = progress.states - next;
        progress.peer_states = search.catalog.peer_states();
        if next.is_multiple_of(REPORT_INTERVAL_STATES) {
            report(progress);
        }
    }

    match &search.catalog.missing_goals[..] {
        [] => Ok(progress),
        goals => Err(Failure::MissedGoals(format!("{goals:?}"))),
    }
}

struct Search<'a> {
    catalog: Catalog<'a>,
    /// All states in the order of their discovery, which makes this the queue too.
    states: IndexSet<State, FxBuildHasher>,
    /// For each state, the position of the state from which it was first reached.
    parents: Vec<u32>,
    prelude: Vec<Action>,
}

impl Search<'_> {
    fn begin(&mut self, empty: State) -> Result<(), Failure> {
        let mut transitions =
            Transitions::new(&mut self.catalog, &mut self.prelude, |_, _: &[Action]| {});
        let first = transitions.run_prelude(empty).map_err(|it| self.failure(None, None, &it))?;
        self.catalog.copy_disks(&first);
        // What the prelude has reached does not count.
        self.catalog.missing_goals = self.catalog.scenario.goals.to_vec();
        self.add(first, 0)
    }

    fn add(&mut self, state: State, parent: usize) -> Result<(), Failure> {
        let (position, is_new) = self.states.insert_full(state);
        if !is_new {
            return Ok(());
        }
        self.parents.push(parent as u32);
        self.catalog.check(&state).map_err(|it| self.failure(Some(position), None, &it))
    }

    /// Builds the trace to the state at `position`. `unfinished` is the beginning of a further
    /// transition, if the violation was found in the middle of one.
    fn failure(
        &mut self,
        position: Option<usize>,
        unfinished: Option<Vec<Action>>,
        violation: &Violation,
    ) -> Failure {
        let mut path = Vec::from_iter(unfinished);
        let mut position = position.unwrap_or(0);
        while position > 0 {
            let parent = self.parents[position] as usize;
            path.push(self.actions_between(self.states[parent], self.states[position]));
            position = parent;
        }
        let transitions = path.len();
        path.push(self.prelude.clone());
        path.reverse();
        let trace = trace::format(&mut self.catalog, &path);
        Failure::Violation { description: violation.to_string(), transitions, trace }
    }

    /// The transition from `from` to `to` with the fewest actions. Storing it for every state would
    /// take more memory than the states themselves.
    fn actions_between(&mut self, from: State, to: State) -> Vec<Action> {
        let mut found = Vec::new();
        let collect = |successor, actions: &[Action]| {
            if successor == to {
                found.push(actions.to_vec());
            }
        };
        Transitions::new(&mut self.catalog, &mut Vec::new(), collect)
            .explore(from)
            .expect("this state was explored before");
        found.into_iter().min_by_key(Vec::len).expect("a state is a successor of its parent")
    }
}
