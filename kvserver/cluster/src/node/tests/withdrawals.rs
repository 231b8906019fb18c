//! Tests the rollback of a configuration change, at each step of the migration of the slot that holds the test's keys.

use std::assert_matches;

use super::*;
use crate::group::messages::MoveProgress;
use crate::migrator::migration::Goal;
use crate::placement::Placement;

const KEYS: usize = 6;
/// A page then holds one key.
const PAGE_BYTES: u32 = 1;

impl TwoGroups {
    fn ask_controller(&mut self, command: &ShardCommand) -> Placement {
        match self.call(FIRST, command) {
            ShardOutput::Placement(placement) => placement,
            output => panic!("{command:?} was answered with {output:?}"),
        }
    }

    /// Sends the next step of `migration`. Returns false if there is none, or if it is refused.
    fn step(&mut self, migration: &mut Migration) -> bool {
        let Some((group, Command::Step(slot_move, step))) = migration.call() else { return false };
        let output = self.call(group, &ShardCommand::Step(slot_move, step));
        let ShardOutput::Progress(progress) = output else { panic!("{output:?}") };
        migration.advance(progress).is_ok()
    }

    fn run(&mut self, mut migrations: Vec<Migration>) -> Vec<Migration> {
        for migration in &mut migrations {
            while self.step(migration) {}
            assert!(migration.call().is_none(), "a step was refused");
        }
        migrations
    }
}

/// Creates two groups. The slot of `TAG` has keys, and is about to migrate to the second group.
fn before_the_move() -> (TwoGroups, Placement) {
    let mut groups = TwoGroups::new();
    groups.raise(FIRST);
    groups.raise(SECOND);
    let change =
        |settled, change| ShardCommand::Change { settled, change, members: vec!["1=".into()] };

    groups.apply(FIRST, (0..KEYS).map(|number| increment(&format!("{TAG}{number}"))).collect());
    let placement = groups.ask_controller(&change(1, GroupChange::Add(1)));

    // Complete one migration first, so that the second group owns slots and survives the rollback. It must then delete
    // the keys that it received from the cancelled migration.
    let first_move = placement.moves()[..1].to_vec();
    groups.run(Migration::of(first_move, Goal::Finish, PAGE_BYTES));
    (groups, placement)
}

#[test]
#[ignore = "exhaustive"]
fn a_change_that_is_withdrawn_at_any_step_leaves_all_keys_and_slots_at_the_old_group() {
    let mut outcomes = BTreeSet::new();
    for steps in 0..3 * KEYS + 4 {
        let (mut groups, placement) = before_the_move();
        let tag_moves = placement.moves().into_iter().filter(|it| it.slots.contains(&tag_slot()));
        let mut deposed = Migration::of(tag_moves.collect(), Goal::Finish, PAGE_BYTES).remove(0);
        for _ in 0..steps {
            groups.step(&mut deposed);
        }

        let cancel = GroupChange::Cancel;
        groups.ask_controller(&ShardCommand::Change {
            settled: 1,
            change: cancel,
            members: Vec::new(),
        });
        groups.is_restarting = false;
        let withdrawn = groups.run(Migration::of(placement.moves(), Goal::Withdraw, PAGE_BYTES));
        let kept = withdrawn[0].kept().to_vec();
        outcomes.insert(kept.iter().any(|it| it.slots.contains(&tag_slot())));
        groups.run(Migration::of(placement.to_discard(&kept), Goal::Discard, PAGE_BYTES));
        groups.is_restarting = true;

        // The deposed migrator goes on, and reports that all slots have moved.
        while groups.step(&mut deposed) {}
        groups.call(FIRST, &ShardCommand::Settle(2));
        let settled = groups.call(FIRST, &ShardCommand::SettleWithdrawn { num: 2, kept });
        assert_matches!(settled, ShardOutput::Progress(MoveProgress::Done));

        let returning = groups.ask_controller(&ShardCommand::Placement);
        groups.run(Migration::all(&returning, PAGE_BYTES));
        groups.call(FIRST, &ShardCommand::Settle(3));

        let end = groups.ask_controller(&ShardCommand::Placement);
        assert_eq!(
            end,
            Placement { settled: placement.settled.with_num(3), next: None },
            "{steps}"
        );
        assert_eq!(groups.second.machine.records(0..16384, None).count(), 0, "{steps}");
        for number in 0..KEYS {
            let answer = groups.execute(FIRST, increment(&format!("{TAG}{number}")));
            assert_eq!(answer, Answer::Integer(2), "{steps}");
        }
    }
    assert_eq!(outcomes.len(), 2, "the slot was always kept, or never");
}
