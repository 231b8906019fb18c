//! Checks that restoring an archive gives the same state as in the release that froze its feature level.
//! The format of the archive's files is tested in `level_three`.

use oarlock_kvserver::{Level, Request};
use oarlock_raft::{Digest, StateMachine as _};

use super::level_three::{Log, digest_of, restore, write_archive};
use crate::restore::Until;

/// The digests of the snapshot and of the state, for the same generated log at each level. A release adds a row.
const RELEASED: [(Level, &str); 2] = [
    (Level::FOUR, "443aefb649e4cae5 8c9f0746fea68f61593379405187fc60"),
    (Level::FIVE, "c9acb9dbf6a3aa6c 134f90b5eae6dab74b22912f9e82efb2"),
];

#[test]
fn an_archive_restores_to_the_released_state() {
    for (level, released) in RELEASED {
        assert_eq!(digests_at(level), released, "at level {level}");
    }
}

fn digests_at(level: Level) -> String {
    let mut log = Log::seeded();
    log.append(&Request::raise_level(level));
    log.serve_clients(150);
    log.keep_up();
    log.serve_clients(50);

    let dir = tempfile::tempdir().unwrap();
    write_archive(dir.path(), &log);
    let mut machine = restore(dir.path(), Until::End);
    assert_eq!(machine.level(), level);

    let digest = Digest::of(machine.view().unwrap()).unwrap();
    format!("{:016x} {digest}", digest_of(&machine.to_bytes()))
}
