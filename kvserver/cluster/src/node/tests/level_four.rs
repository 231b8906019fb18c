//! Checks that the shares of `maxmemory` during a slot migration, which are new in feature level 4, stay as released.

use super::level_three::{execute, raise};
use super::seeded::{PAGE_BYTES, Run, command};
use super::*;

#[test]
fn the_share_of_a_group_whose_slots_move_is_as_released() {
    let mut run = Run::new(4, "INCR @count");
    raise(&mut run, Level::FOUR);
    run.configure("CONFIG SET maxmemory 100000");
    execute(&mut run, FIRST, command(&format!("SETRANGE {TAG}long 70000 x")));

    // Group 1 keeps the `maxmemory` share of all slots until the migration is complete.
    let placement = run.change(1, GroupChange::Add(1));
    let changes = run.replica(FIRST).machine.settings().changes();
    run.configure("CONFIG SET maxmemory 100001");
    run.finish(Migration::all(&placement, PAGE_BYTES));
    run.call(FIRST, &ShardCommand::Settle(2));
    assert_eq!(
        run.replica(FIRST).machine.settings().changes(),
        changes + 2,
        "the motion has ended"
    );

    run.configure("CONFIG SET maxmemory 100002");
    let answer = execute(&mut run, SECOND, command(&format!("SET {TAG}more 1")));
    assert_eq!(answer, Answer::Error(OpError::OutOfMemory));
    for group in [FIRST, SECOND] {
        run.restart(group);
    }
    assert_eq!(run.digest.0, 0xd549_cdcd_2fe0_47e3);
}
