//! A state machine that keeps a sum in its own file.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use oarlock_raft::{EntryId, Index, RestoreError, Snapshot, StateMachine};
use oarlock_rpc::codec;
use oarlock_tester::{Problem, Retries, Tester};

#[derive(Debug)]
struct Sum {
    file: PathBuf,
    index: Index,
    total: u64,
    states_index: bool,
    /// Whether writes are buffered. If so, a command's change reaches the file only when the next command is applied,
    /// or when the state machine is dropped.
    is_buffered: bool,
}

fn open(dir: &Path) -> Sum {
    let file = dir.join("sum");
    let (index, total) = fs::read(&file).map_or((0, 0), |bytes| codec::decode(&bytes).unwrap());
    Sum { file, index, total, states_index: true, is_buffered: false }
}

/// `mistake` changes each machine that is opened.
fn tester(mistake: fn(&mut Sum)) -> Tester<Sum> {
    let open = move |dir: &Path| {
        let mut sum = open(dir);
        mistake(&mut sum);
        sum
    };
    Tester::on_disk(open, |random| random.u64(1..10)).query(|sum| sum.total)
}

impl Sum {
    fn save(&self, total: u64) {
        let mut file =
            fs::File::options().write(true).create(true).truncate(false).open(&self.file).unwrap();
        file.write_all(&codec::encode(&(self.index, total)).unwrap()).unwrap();
    }
}

impl Drop for Sum {
    fn drop(&mut self) {
        self.save(self.total);
    }
}

impl StateMachine for Sum {
    type Command = u64;
    type Output = u64;

    fn apply(&mut self, id: EntryId, amount: u64) -> u64 {
        self.index = id.index;
        self.total += amount;
        self.save(if self.is_buffered { self.total - amount } else { self.total });
        self.total
    }

    fn snapshot(&self) -> Vec<u8> {
        codec::encode(&self.total).unwrap()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.total = codec::decode(snapshot)?;
        self.save(self.total);
        Ok(())
    }

    fn restore_from(&mut self, snapshot: &Snapshot) -> Result<(), RestoreError> {
        self.index = snapshot.meta.last_included.index;
        self.restore(&snapshot.bytes())
    }

    fn applied_index(&self) -> Option<Index> {
        self.states_index.then_some(self.index)
    }
}

#[test]
fn a_machine_that_reports_its_applied_index_applies_each_command_once() {
    tester(|_| ()).run();
}

#[test]
fn a_missing_or_wrong_index_is_found() {
    let problem = |mistake| tester(mistake).check().unwrap_err().problem();
    assert_eq!(problem(|sum| sum.states_index = false), Problem::AppliedTwice);
    assert_eq!(problem(|sum| sum.index = sum.index.saturating_sub(1)), Problem::AppliedTwice);
    assert_eq!(problem(|sum| sum.index += u64::from(sum.index > 0)), Problem::LostAtRestart);
    assert_eq!(problem(|sum| sum.is_buffered = true), Problem::LostAtRestart);
}

#[test]
fn once_refuses_a_machine_that_reports_an_applied_index() {
    let failure = tester(|_| ()).retries(Retries::Once).check().unwrap_err();
    assert!(failure.to_string().contains("`Once` cannot wrap"), "{failure}");
}
