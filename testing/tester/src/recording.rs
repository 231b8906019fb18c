//! A golden file of commands, results and snapshots, with which later builds of a state machine must stay compatible.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use fastrand::Rng;
use oarlock_raft::EntryId;
use serde::{Deserialize, Serialize};

use crate::clock::Clock;
use crate::difference::contrast;
use crate::state::State;
use crate::subject::{Command, Machine, Subject, new_machine, restored_machine, stored_snapshot};

const FORMAT: u32 = 1;
const SNAPSHOTS: usize = 5;

const KEEP_VARIANTS: &str = "Add variants only at the end of the enum, and change no field. If you have only renamed \
    something, rename it in the file too.";
const KEEP_MEANING: &str = "A node that replays an old log would differ from the others. Give the new meaning a new variant.";

#[derive(Serialize, Deserialize)]
struct Recording {
    format: u32,
    periods: Vec<Period>,
}

/// Some commands, and the snapshot after them.
#[derive(Serialize, Deserialize)]
struct Period {
    entries: Vec<Entry>,
    #[serde(with = "hex")]
    snapshot: Vec<u8>,
    /// The digest of the state machine's view, if it has one.
    digest: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    #[serde(flatten)]
    command: Command,
    answer: String,
    #[serde(with = "hex")]
    encoded_answer: Vec<u8>,
}

/// Checks the state machine against the file. If the file is missing, records it, with `commands` commands before each
/// snapshot.
pub(crate) fn check(
    subject: &Arc<dyn Subject>,
    path: &Path,
    commands: usize,
) -> Result<(), String> {
    let text = match fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let recording = Recording::of(subject, commands);
            if recording.verify(subject).is_err() {
                return Err("The machine does not agree with its own recording; `Tester::run` finds out why.".to_owned());
            }
            recording
                .save(path)
                .map_err(|error| format!("The file cannot be written: {error}."))?;
            return Err(
                "The file was missing, and is now recorded. Commit it, and run the test again."
                    .to_owned(),
            );
        }
        Err(error) => return Err(format!("The file cannot be read: {error}.")),
    };

    let recording: Recording =
        serde_json::from_str(text.trim_start_matches('\u{feff}')).map_err(|error| {
            format!("The file is no recording: {error}. Get it back from your version control.")
        })?;
    if recording.format != FORMAT {
        return Err(format!(
            "The file has format {}; use a newer `oarlock-tester`.",
            recording.format
        ));
    }
    recording.verify(subject)
}

fn next(id: &mut EntryId) -> EntryId {
    *id = EntryId::new(id.index + 1, 1);
    *id
}

impl Recording {
    fn of(subject: &Arc<dyn Subject>, commands: usize) -> Self {
        let mut machine = new_machine(subject);
        let mut random = Rng::with_seed(1);
        let mut id = EntryId::default();
        let period = |_| {
            let entry = |_| {
                let command = subject.draw(&mut random);
                let answer = machine.apply(next(&mut id), &command);
                Entry { command, answer, encoded_answer: machine.encoded_answer().into() }
            };
            Period {
                entries: (0..commands).map(entry).collect(),
                snapshot: stored_snapshot(&mut *machine),
                digest: machine.fingerprint().digest.map(|digest| digest.to_string()),
            }
        };
        Self { format: FORMAT, periods: (0..SNAPSHOTS).map(period).collect() }
    }

    fn save(&self, path: &Path) -> io::Result<()> {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(path, serde_json::to_string_pretty(self)? + "\n")
    }

    /// Replays the recorded commands, and checks each recorded snapshot against the replayed state.
    ///
    /// The snapshot format may change, so the recorded bytes are not compared directly. Instead, this build serialises
    /// both the restored state and the replayed one.
    fn verify(&self, subject: &Arc<dyn Subject>) -> Result<(), String> {
        let mut machine = new_machine(subject);
        let mut id = EntryId::default();
        for period in &self.periods {
            for entry in &period.entries {
                entry.verify(&**subject, &mut *machine, next(&mut id))?;
            }

            let mut restored = restored_machine(subject, Clock::Real, id, period.snapshot.clone());
            let found = State::of(&mut *restored);
            let expected = State::of(&mut *machine);
            if found.differs_from(&expected) {
                return Err(format!(
                    "The snapshot after command {} restores to another state than its commands now give.{}\n\
                     Either `restore` misreads the old format, or a command has changed its effect.",
                    id.index,
                    found.contrast(&expected, subject)
                ));
            }
            let digests = expected.fingerprint.digest.zip(period.digest.as_ref());
            if digests.is_some_and(|(digest, recorded)| digest.to_string() != *recorded) {
                return Err(format!(
                    "The `view` after command {} has another digest, so nodes of two builds would count as diverged.",
                    id.index
                ));
            }
            machine = restored;
        }
        Ok(())
    }
}

impl Entry {
    fn verify(
        &self,
        subject: &dyn Subject,
        machine: &mut dyn Machine,
        id: EntryId,
    ) -> Result<(), String> {
        let Self { command, answer, encoded_answer } = self;
        let name = format!("Command {}, {command},", id.index);
        let decoded = subject.decode(&command.bytes).map_err(|error| {
            format!("{name} cannot be decoded any more: {error}.\n{KEEP_VARIANTS}")
        })?;
        if decoded != command.text {
            return Err(format!(
                "{name} now decodes as another.{}\n{KEEP_VARIANTS}",
                contrast(&decoded, &command.text)
            ));
        }

        let found = machine.apply(id, command);
        if found != *answer {
            return Err(format!(
                "{name} now gets another answer.{}\n{KEEP_MEANING}",
                contrast(&found, answer)
            ));
        }

        let encoded = machine.encoded_answer();
        if !encoded.is_empty() && !encoded_answer.is_empty() && encoded != encoded_answer {
            return Err(format!(
                "{name} gets its answer in other bytes, which nodes of two builds would misread.\n{KEEP_VARIANTS}"
            ));
        }
        Ok(())
    }
}
