//! Later builds of an account state machine, checked against a recording of the first build.

use std::fmt::Debug;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use oarlock_raft::{EntryId, RestoreError, StateMachine, StateView};
use oarlock_rpc::codec::Wire;
use oarlock_tester::{Problem, Tester};
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
enum First {
    Deposit(i64),
    Withdraw(i64),
}

#[derive(Debug, Serialize, Deserialize)]
enum Inserted {
    Deposit(i64),
    Fee(i64),
    Withdraw(i64),
}

#[derive(Debug, Serialize, Deserialize)]
struct Skipping {
    amount: i64,
    #[serde(skip)]
    fee: i64,
}

impl Wire for First {}
impl Wire for Inserted {}
impl Wire for Skipping {}

#[derive(Debug)]
struct Account<C> {
    balance: i64,
    change: fn(C) -> i64,
    read: fn([u8; 8]) -> i64,
}

impl<C: Wire + Send + 'static> StateMachine for Account<C> {
    type Command = C;
    type Output = i64;

    fn apply(&mut self, _: EntryId, command: C) -> i64 {
        self.balance += (self.change)(command);
        self.balance
    }

    fn view(&mut self) -> Option<Box<dyn StateView>> {
        Some(Box::new(self.snapshot()))
    }

    fn snapshot(&self) -> Vec<u8> {
        self.balance.to_le_bytes().into()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.balance = (self.read)(snapshot.try_into().unwrap());
        Ok(())
    }
}

fn first_change(command: First) -> i64 {
    match command {
        First::Deposit(amount) => amount,
        First::Withdraw(amount) => -amount,
    }
}

/// The message with which a build refuses `file`.
fn refusal<C: Wire + Debug + Send + 'static>(
    file: &Path,
    command: fn(i64) -> C,
    change: fn(C) -> i64,
    read: fn([u8; 8]) -> i64,
) -> Option<String> {
    let tester = Tester::new(move || Account { balance: 0, change, read }, move |_| command(31));
    let panic =
        catch_unwind(AssertUnwindSafe(|| tester.encoded_outputs().assert_recorded(file))).err()?;
    Some(*panic.downcast().unwrap())
}

#[test]
fn a_recording_passes_until_the_meaning_of_a_command_or_snapshot_changes() {
    let dir = tempfile::tempdir().unwrap();
    let file = &dir.path().join("recorded/account.json");
    let first_build = || refusal(file, First::Withdraw, first_change, i64::from_le_bytes);
    assert!(first_build().unwrap().contains("is now recorded"));
    assert_eq!(first_build(), None);

    for (refusal, expected) in [
        (
            refusal(file, Inserted::Fee, |_| -31, i64::from_le_bytes),
            "found: Fee(31)\n  expected: Withdraw(31)",
        ),
        (refusal(file, |it| it, |it| it, i64::from_le_bytes), "cannot be decoded any more"),
        (
            refusal(file, First::Withdraw, |_| -32, i64::from_le_bytes),
            "Command 1, Withdraw(31), now gets another answer",
        ),
        (
            refusal(file, First::Withdraw, first_change, i64::from_be_bytes),
            "The snapshot after command 40",
        ),
    ] {
        assert!(refusal.as_ref().is_some_and(|it| it.contains(expected)), "{refusal:?}");
    }

    let text = fs::read_to_string(file).unwrap();
    fs::write(file, format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
    assert_eq!(first_build(), None);
    fs::write(file, text.replace("encoded_answer\": \"01", "encoded_answer\": \"02")).unwrap();
    assert!(first_build().unwrap().contains("in other bytes"));
    fs::write(file, text.replace("digest\": \"", "digest\": \"0")).unwrap();
    assert!(first_build().unwrap().contains("has another digest"));
    fs::write(file, &text[..500]).unwrap();
    assert!(first_build().unwrap().contains("is no recording"));
}

#[test]
fn a_field_that_the_log_drops_is_found() {
    let new = || Account {
        balance: 0,
        change: |it: Skipping| it.amount - it.fee,
        read: i64::from_le_bytes,
    };
    let failure = Tester::new(new, |_| Skipping { amount: 5, fee: 1 }).check().unwrap_err();
    assert_eq!(failure.problem(), Problem::WrongEncoding);
}
