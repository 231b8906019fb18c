//! A compatibility test: restoring an archive that reaches feature level 5 gives the same state as in release 0.5.0.
//! The format of the archive's files is tested in `level_three`.

use oarlock_kvserver::{Level, Request};
use oarlock_raft::{Digest, StateMachine as _};

use super::Until;
use super::level_three::{Log, digest_of, restore, write_archive};

#[test]
fn an_archive_restores_to_the_released_state() {
    let mut log = Log::seeded();
    log.append(&Request::raise_level(Level::FIVE));
    log.serve_clients(150);
    log.keep_up();
    log.serve_clients(50);

    let dir = tempfile::tempdir().unwrap();
    write_archive(dir.path(), &log);
    let mut machine = restore(dir.path(), Until::End);
    assert_eq!(machine.level(), Level::FIVE);

    let digest = Digest::of(machine.view().unwrap()).unwrap();
    let state = format!("{:016x} {digest}", digest_of(&machine.to_bytes()));
    assert_eq!(state, "c9acb9dbf6a3aa6c 134f90b5eae6dab74b22912f9e82efb2");
}
