//! The observable state of a state machine at one moment, and how a difference between two states is reported.
//!
//! Even two correct copies of a state machine can differ in their `Debug` output, for example in caches, statistics and
//! paths. A failure message therefore does not show the whole output. It shows the query's result, or a single field
//! that is known to be stored in snapshots.

use std::sync::Arc;

use crate::difference::contrast;
use crate::fields::{Field, differences};
use crate::finding::watch;
use crate::subject::{Fingerprint, Machine, Source, Subject, new_machine};

pub(crate) struct State {
    pub(crate) fingerprint: Fingerprint,
    pub(crate) query: Option<String>,
    pub(crate) description: String,
}

impl State {
    pub(crate) fn of(machine: &mut dyn Machine) -> Self {
        let description = machine.describe();
        Self { fingerprint: machine.fingerprint(), query: machine.query(), description }
    }

    pub(crate) fn differs_from(&self, other: &Self) -> bool {
        self.fingerprint != other.fingerprint || self.query != other.query
    }

    /// Describes how this state differs from `expected`, worded as the end of a sentence in a failure message. `moment`
    /// is a phrase that says when the states were compared.
    pub(crate) fn difference(
        &self,
        expected: &Self,
        moment: &str,
        subject: &Arc<dyn Subject>,
    ) -> String {
        let what = if self.query != expected.query {
            "state"
        } else if self.fingerprint.snapshot == expected.fingerprint.snapshot {
            return format!("has another digest of its `view` {moment}.");
        } else {
            self.fingerprint.name()
        };
        format!("has another {what} {moment}.{}", self.contrast(expected, subject))
    }

    /// Formats the lines of a failure message that show one differing value, as it is in this state and in `expected`.
    pub(crate) fn contrast(&self, expected: &Self, subject: &Arc<dyn Subject>) -> String {
        if let Some((found, expected)) = self.query.as_ref().zip(expected.query.as_ref())
            && found != expected
        {
            return contrast(found, expected);
        }

        let snapshots = [self, expected].map(|state| &state.fingerprint.snapshot);
        if snapshots[0] == snapshots[1] {
            return String::new();
        }
        self.contrast_field(expected, subject).unwrap_or_else(|| {
            let [found, expected] = snapshots.map(hex::encode);
            format!("\nThe bytes of the snapshots:{}", contrast(&found, &expected))
        })
    }

    /// Looks for a field in which this state differs from `expected`, and formats it. Both snapshots are first restored
    /// into new copies of the state machine, so that data that is not part of a snapshot does not show up as a
    /// difference.
    fn contrast_field(&self, expected: &Self, subject: &Arc<dyn Subject>) -> Option<String> {
        let restored = |state: &Self| {
            let copy = watch(|| {
                let mut machine = new_machine(subject);
                machine.restore(Source::Bytes(&state.fingerprint.snapshot));
                (machine.describe(), machine.snapshot())
            });
            copy.ok()
        };
        let (found_copy, _) = restored(self)?;
        let (expected_copy, saved_again) = restored(expected)?;
        let (twin, saved_by_twin) = restored(expected)?;

        // Ignore the fields that differ even between two copies restored from the same snapshot, such as a path, a
        // start time, or the order of a `HashMap`.
        let unstable = differences(&twin, &expected_copy);
        let is_stable = |field: &&Field| unstable.iter().all(|other| other.path != field.path);
        let saved = differences(&found_copy, &expected_copy);
        if let Some(field) = saved.iter().find(is_stable) {
            return Some(show(field));
        }

        let live = differences(&self.description, &expected.description);
        if is_permutation(&self.fingerprint.snapshot, &expected.fingerprint.snapshot) {
            let is_reordered = |it: &&Field| {
                it.found.contains(", ")
                    && is_permutation(it.found.as_bytes(), it.expected.as_bytes())
            };
            return live.iter().find(is_reordered).map(show);
        }

        // If `restore` loses a field, the restored copies agree, and only the original state machines differ in that
        // field. They may also differ in harmless fields, so the field is reported only if it is the only difference.
        let drops_field =
            saved_again == saved_by_twin && saved_again != expected.fingerprint.snapshot;
        let [field] = live.iter().filter(is_stable).collect::<Vec<_>>()[..] else { return None };
        drops_field.then(|| show(field))
    }
}

fn show(field: &Field) -> String {
    let values = contrast(field.found, field.expected);
    if field.path.is_empty() { values } else { format!("\n     field: {}{values}", field.path) }
}

fn is_permutation(one: &[u8], other: &[u8]) -> bool {
    let [mut one, mut other] = [one, other].map(<[u8]>::to_vec);
    one.sort_unstable();
    other.sort_unstable();
    one == other
}
