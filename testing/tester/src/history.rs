//! The reference history: the states and results of a copy of the state machine that applies the log once, without
//! faults.
//!
//! A *position* identifies a state in the history by the number of commands that have been applied. The log fixes the
//! order of the commands, so checking linearizability needs no search. Each result must match the history at some
//! position. That position must not be earlier than any position that a client had observed when the operation began.

use std::sync::Arc;

use oarlock_raft::{EntryId, Index};

use crate::difference::{contrast, excerpt};
use crate::finding::{Problem, found};
use crate::plan::Plan;
use crate::state::State;
use crate::subject::{Machine, Subject, new_machine};

pub(crate) struct History {
    pub(crate) plan: Plan,
    subject: Arc<dyn Subject>,
    machine: Box<dyn Machine>,
    /// The record at `n` leads from position `n` to the next.
    records: Vec<Record>,
    /// By position.
    states: Vec<State>,
}

struct Record {
    id: EntryId,
    /// The step of the plan that has the command.
    step: usize,
    answer: String,
}

impl History {
    pub(crate) fn new(subject: &Arc<dyn Subject>, plan: Plan) -> Self {
        let machine = new_machine(subject);
        let mut history = Self {
            plan,
            subject: Arc::clone(subject),
            machine,
            records: Vec::new(),
            states: Vec::new(),
        };
        history.note_state();
        history
    }

    pub(crate) fn last_position(&self) -> usize {
        self.records.len()
    }

    /// The position after the entries up to `index`.
    pub(crate) fn position_at(&self, index: Index) -> usize {
        self.records.partition_point(|record| record.id.index <= index)
    }

    /// Returns the position after the entry `id`, and applies that entry if it is new.
    pub(crate) fn extend_to(&mut self, id: EntryId, step: usize) -> usize {
        if self.records.last().is_none_or(|last| last.id.index < id.index) {
            let is_repeated = self.records.iter().any(|record| record.step == step);
            let answer = self.machine.apply(id, self.plan.command(step));
            self.records.push(Record { id, step, answer });
            self.note_state();
            if is_repeated {
                self.require_no_effect(step);
            }
        }

        let position = self.position_at(id.index);
        let record = &self.records[position - 1];
        assert_eq!((record.id, record.step), (id, step), "all nodes have the same log");
        position
    }

    fn note_state(&mut self) {
        if let Err(why) = self.machine.invariant() {
            let moment = self.moment(self.last_position());
            let state = excerpt(&self.machine.describe(), 0);
            found(
                Problem::BrokenInvariant,
                format!("The invariant is broken {moment}: {why}\n  state: {state}"),
            );
        }
        self.states.push(State::of(&mut *self.machine));
    }

    /// Fails if the repeated command of `step` changed the state.
    ///
    /// If the user has supplied a query, only the query's result is compared. The full state may legitimately change,
    /// because a state machine may record the duplicates that it has seen.
    fn require_no_effect(&self, step: usize) {
        let [.., before, after] = &self.states[..] else { return };
        let has_effect = match before.query {
            Some(_) => before.query != after.query,
            None => before.fingerprint != after.fingerprint,
        };
        if !has_effect {
            return;
        }

        let change = after.contrast(before, &self.subject);
        found(
            Problem::AppliedTwice,
            format!(
                "{} is applied twice, because its client got no answer and submitted it again.{change}\n\
             Use `Once` with `execute` and `repeat`, or give each command an id that the machine remembers.",
                self.plan.command(step)
            ),
        );
    }

    fn moment(&self, position: usize) -> String {
        match self.records[..position].last() {
            Some(record) => format!("after {}", self.plan.command(record.step)),
            None => "before the first command".to_owned(),
        }
    }

    /// Compares `machine` and its last `answer` with the history at `position`. Returns `None` if they agree. Otherwise
    /// returns a description of the difference, worded as the end of a sentence in a failure message.
    pub(crate) fn difference(
        &self,
        position: usize,
        machine: &mut dyn Machine,
        answer: Option<&str>,
    ) -> Option<String> {
        if let Some((answer, record)) = answer.zip(self.records[..position].last())
            && answer != record.answer
        {
            let command = self.plan.command(record.step);
            return Some(format!(
                "gives another answer to {command}.{}",
                contrast(answer, &record.answer)
            ));
        }

        let expected = &self.states[position];
        let fingerprint = machine.fingerprint();
        if fingerprint == expected.fingerprint {
            let why = machine.invariant().err()?;
            return Some(format!("breaks the invariant {}: {why}", self.moment(position)));
        }

        let state = State { fingerprint, query: machine.query(), description: machine.describe() };
        Some(state.difference(expected, &self.moment(position), &self.subject))
    }

    /// Compares the query result `answer` with the history's result at `position`. Returns `None` if they agree.
    /// Otherwise returns a description of the difference, worded as the end of a sentence.
    pub(crate) fn query_difference(&self, position: usize, answer: &str) -> Option<String> {
        let expected = self.states[position].query.as_deref().filter(|it| *it != answer)?;
        let moment = self.moment(position);
        Some(format!("gives another answer to the query {moment}.{}", contrast(answer, expected)))
    }

    /// Checks that the query's result is reproducible. Applies the log up to `position` to a new copy of the state
    /// machine, and returns whether the query gives the same result there as in the history.
    pub(crate) fn replays_query(&self, position: usize) -> bool {
        let mut machine = new_machine(&self.subject);
        for record in &self.records[..position] {
            machine.apply(record.id, self.plan.command(record.step));
        }
        machine.query() == self.states[position].query
    }

    /// Whether `machine` has a state from after `position`.
    pub(crate) fn is_ahead(&self, position: usize, machine: &mut dyn Machine) -> bool {
        let fingerprint = machine.fingerprint();
        self.states[position + 1..].iter().any(|state| state.fingerprint == fingerprint)
    }

    /// [`replay_on`](Self::replay_on) a copy that is opened now.
    pub(crate) fn replay(&self) -> Option<(String, Vec<usize>)> {
        self.replay_on(new_machine(&self.subject))
    }

    /// Applies the log to the new state machine `machine`, and compares it with the history after each command. Returns
    /// the first difference, and the plan's steps whose commands were applied up to that point.
    pub(crate) fn replay_on(&self, mut machine: Box<dyn Machine>) -> Option<(String, Vec<usize>)> {
        (0..=self.last_position()).find_map(|position| {
            let records = &self.records[..position];
            let answer = records.last().map(|it| machine.apply(it.id, self.plan.command(it.step)));
            let difference = self.difference(position, &mut *machine, answer.as_deref())?;
            Some((difference, records.iter().map(|record| record.step).collect()))
        })
    }

    /// Finds the position in the history at which the command of `step` returned `answer`. That position must be after
    /// `floor`, the latest position that any client had observed when the command was submitted.
    pub(crate) fn place_answer(&self, step: usize, answer: &str, floor: usize) -> usize {
        let nth =
            self.records[floor..].iter().position(|it| it.step == step && it.answer == answer);
        nth.map_or_else(
            || {
                let command = self.plan.command(step);
                found(
                    Problem::NotLinearizable,
                    format!("The answer {answer} to {command} has no place in the log."),
                )
            },
            |nth| floor + nth + 1,
        )
    }

    /// Finds the first position in the history, at or after `floor`, at which the query returns `answer`. If there is
    /// none, the read was not linearizable, and the error holds the end of a sentence for the failure message.
    pub(crate) fn place_read(&self, answer: &str, floor: usize) -> Result<usize, String> {
        let nth =
            self.states[floor..].iter().position(|state| state.query.as_deref() == Some(answer));
        nth.map(|nth| floor + nth).ok_or_else(|| {
            let expected = self.states[floor].query.as_deref().unwrap_or_default();
            let moment = self.moment(floor);
            format!(
                "began {moment}, and no state since then has its answer.{}",
                contrast(answer, expected)
            )
        })
    }
}
