//! A sum in a file of its own.

use std::fs;
use std::path::PathBuf;

use oarlock_raft::{EntryId, Index, RestoreError, Snapshot, StateMachine};
use oarlock_rpc::codec;
use oarlock_tester::{Problem, Retries, Tester};

#[derive(Debug)]
struct Sum {
    file: PathBuf,
    index: Index,
    total: u64,
    /// What the machine makes of its stored index.
    states: fn(Index) -> Option<Index>,
}

fn tester(states: fn(Index) -> Option<Index>) -> Tester<Sum> {
    let open = move |file| {
        let (index, total) = fs::read(&file).map_or((0, 0), |bytes| codec::decode(&bytes).unwrap());
        Sum { file, index, total, states }
    };
    Tester::on_disk(move |dir| open(dir.join("sum")), |random| random.u64(1..10))
        .query(|sum| sum.total)
}

impl Drop for Sum {
    fn drop(&mut self) {
        fs::write(&self.file, codec::encode(&(self.index, self.total)).unwrap()).unwrap();
    }
}

impl StateMachine for Sum {
    type Command = u64;
    type Output = u64;

    fn apply(&mut self, id: EntryId, amount: u64) -> u64 {
        self.index = id.index;
        self.total += amount;
        self.total
    }

    fn snapshot(&self) -> Vec<u8> {
        codec::encode(&self.total).unwrap()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.total = codec::decode(snapshot)?;
        Ok(())
    }

    fn restore_from(&mut self, snapshot: &Snapshot) -> Result<(), RestoreError> {
        self.index = snapshot.meta.last_included.index;
        self.restore(&snapshot.bytes())
    }

    fn applied_index(&self) -> Option<Index> {
        (self.states)(self.index)
    }
}

#[test]
fn a_machine_that_states_its_index_applies_each_command_once() {
    tester(Some).seeds(1..=300).run();
}

#[test]
fn a_missing_or_wrong_index_is_found() {
    let problem = |states| tester(states).check().unwrap_err().problem();
    assert_eq!(problem(|_| None), Problem::AppliedTwice);
    assert_eq!(problem(|index| Some(index.saturating_sub(1))), Problem::AppliedTwice);
    assert_eq!(problem(|index| Some(index + u64::from(index > 0))), Problem::LostAtRestart);
}

#[test]
fn once_refuses_a_machine_that_states_an_index() {
    let failure = tester(Some).retries(Retries::Once).check().unwrap_err();
    assert!(failure.to_string().contains("`Once` cannot wrap"), "{failure}");
}
