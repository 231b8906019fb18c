//! Tests of the example whose state machine is stored in an external database. The example is
//! killed, is run under the tester, and is started with a log that does not belong to its database.

#[path = "../../examples/ledger/ledger.rs"]
mod ledger;

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::{env, fs};

use ledger::{Deposit, Ledger};
use oarlock::{Node, PeerId, ReplicatedOptions, SiteOptions, StartError, StateMachine};
use oarlock_processes::Process;
use oarlock_tester::Tester;

use super::LONG;

fn start(dir: &Path, log: &str, database: &str) -> Result<Node<Ledger>, StartError> {
    let site =
        SiteOptions::new(PeerId(1), [(PeerId(1), "127.0.0.1:0".into())].into(), dir.join(log));
    let site = SiteOptions { segment_bytes: Some(1 << 20), ..site };
    let options = ReplicatedOptions {
        timeout: LONG,
        snapshot_log_bytes: Some(100_000),
        ..ReplicatedOptions::default()
    };
    Node::start(&site, Ledger::open(&dir.join(database)).unwrap(), options)
}

fn deposit() -> Deposit {
    Deposit("alice".to_owned(), 1)
}

fn balance(node: &Node<Ledger>) -> u64 {
    node.read(Ledger::balances).unwrap().unwrap()["alice"]
}

#[test]
fn a_killed_ledger_applies_no_deposit_twice() {
    // With this variable the test is the process that is killed.
    const DIR_VARIABLE: &str = "LEDGER_DIR";
    if let Some(dir) = env::var_os(DIR_VARIABLE) {
        let node = start(dir.as_ref(), "log", "db").unwrap();
        loop {
            eprintln!("{}", node.submit(&deposit()).unwrap());
        }
    }

    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["a_killed_ledger_applies", "--nocapture"]).env(DIR_VARIABLE, dir.path());
    let mut answered = 0;
    for _ in 0..6 {
        let mut process =
            Process::spawn(command.stdout(Stdio::null()).stderr(Stdio::piped())).unwrap();
        let lines = BufReader::new(process.take_stderr()).lines().map(Result::unwrap);
        let mut balances = lines.map(|line| line.parse::<u64>().expect(&line));

        // One deposit may have been in flight at the kill.
        let first = balances.next().unwrap();
        assert!((answered + 1..=answered + 2).contains(&first), "{first} after {answered}");
        answered = balances.nth(5).unwrap();
        process.kill();
        answered = balances.last().unwrap_or(answered);
    }

    let kept = balance(&start(dir.path(), "log", "db").unwrap());
    assert_eq!(balance(&start(dir.path(), "log", "empty-db").unwrap()), kept);
}

#[virtual_time::test]
fn a_database_that_is_ahead_of_another_log_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    for (log, database, deposits) in [("short-log", "other-db", 1), ("log", "db", 10)] {
        let node = start(dir.path(), log, database).unwrap();
        for _ in 0..deposits {
            node.submit(&deposit()).unwrap();
        }
    }

    for log in ["new-log", "short-log"] {
        let error = start(dir.path(), log, "db").unwrap_err().to_string();
        assert!(error.contains("but not from this log"), "{error}");
    }
}

#[virtual_time::test]
fn the_ledger_passes_the_tester() {
    Tester::on_disk(
        |dir| Ledger::open(&dir.join("db")).unwrap(),
        |random| Deposit(random.char('a'..='c').into(), 1),
    )
    .query(Ledger::balances)
    .seeds(1..=2)
    .run();
}

#[virtual_time::test]
fn a_database_that_stores_its_history_id_is_refused_by_a_longer_log_of_another_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), "log", "db").unwrap();
    node.submit(&deposit()).unwrap();
    node.backup(dir.path().join("backup")).unwrap();
    drop(node);

    let (id, address, log) = (PeerId(2), "127.0.0.1:0", dir.path().join("new-log"));
    oarlock::restore(dir.path().join("backup"), &log, id, address).unwrap();
    let site = SiteOptions::new(id, [(id, address.into())].into(), log);
    let start_restored = |database: &str| {
        let options = ReplicatedOptions { timeout: LONG, ..ReplicatedOptions::default() };
        Node::start(&site, Ledger::open(&dir.path().join(database)).unwrap(), options)
    };
    assert_eq!(start_restored("new-db").unwrap().submit(&deposit()), Ok(2));

    let error = start_restored("db").unwrap_err().to_string();
    assert!(error.contains("has applied entries of history"), "{error}");
    assert_eq!(balance(&start_restored("new-db").unwrap()), 2);
}

#[virtual_time::test]
fn a_database_of_an_earlier_bootstrap_with_the_same_members_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    start(dir.path(), "log", "old-db").unwrap().submit(&deposit()).unwrap();
    fs::remove_dir_all(dir.path().join("log")).unwrap();
    let node = start(dir.path(), "log", "db").unwrap();
    for _ in 0..10 {
        node.submit(&deposit()).unwrap();
    }
    drop(node);

    let error = start(dir.path(), "log", "old-db").unwrap_err().to_string();
    assert!(error.contains("its database has applied"), "{error}");
    assert!(error.contains("has applied entries of history"), "{error}");
    assert_eq!(balance(&start(dir.path(), "log", "db").unwrap()), 10);
}

#[virtual_time::test]
fn a_database_that_is_filled_from_a_snapshot_stores_the_same_history_id() {
    let dir = tempfile::tempdir().unwrap();
    let history_id = |node: &Node<Ledger>| node.read(Ledger::applied_history_id).unwrap();
    let node = start(dir.path(), "log", "db").unwrap();
    node.submit(&deposit()).unwrap();
    node.replicated().take_snapshot(LONG).unwrap();
    let first = history_id(&node).unwrap();
    drop(node);

    for database in ["db", "empty-db", "empty-db"] {
        assert_eq!(history_id(&start(dir.path(), "log", database).unwrap()), Some(first));
    }
}

#[virtual_time::test]
fn a_start_that_refuses_the_database_keeps_the_bootstrap_permission() {
    let dir = tempfile::tempdir().unwrap();
    start(dir.path(), "old-log", "old-db").unwrap().submit(&deposit()).unwrap();
    oarlock::permit_bootstrap(dir.path().join("log")).unwrap();
    let permit = dir.path().join("log/BOOTSTRAP");

    start(dir.path(), "log", "old-db").unwrap_err();
    assert!(permit.exists());
    drop(start(dir.path(), "log", "db").unwrap());
    assert!(!permit.exists());
}

#[virtual_time::test]
fn a_restore_into_a_directory_with_a_bootstrap_permission_names_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let (backup, target) = (dir.path().join("backup"), dir.path().join("new-log"));
    let node = start(dir.path(), "log", "db").unwrap();
    node.submit(&deposit()).unwrap();
    node.backup(&backup).unwrap();

    oarlock::permit_bootstrap(&target).unwrap();
    let error = oarlock::restore(&backup, &target, PeerId(2), "127.0.0.1:0").unwrap_err();
    assert!(error.to_string().contains("BOOTSTRAP"), "{error}");
}
