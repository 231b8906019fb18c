//! Makes backups while a client writes the [chain](super::chain), a sequence of keys in which each key is written only
//! after the previous one was acknowledged. A backup must contain a prefix of that sequence, without gaps.

use std::{fs, thread};

use super::chain::Chain;
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::secs;
use crate::nodes::operator::Operator;
use crate::nodes::world::{World, note};

pub(super) fn run(world: &'static World) {
    let chain = &Chain::new("copied");
    thread::scope(|scope| {
        scope.spawn(|| chain.write(world));
        for number in (0..).take_while(|_| world.has_faults()) {
            world.pause(secs(1)..secs(4));
            back_up(world, number, chain);
        }
    });
}

fn back_up(world: &World, number: u64, chain: &Chain) {
    let acknowledged = chain.acknowledged();
    let destination = world.dir.join(format!("backup-{number}"));
    let no_cut = match Operator::at(world.any_node()).back_up(&destination) {
        Ok(no_cut) => no_cut,
        Err(error) => return note(format_args!("no backup: {error}")),
    };
    world.count(Counter::Backups);

    let links = chain.links_in(&destination);
    fs::remove_dir_all(&destination).expect("the backup was just read");

    // A backup normally captures all Raft groups at one point in time. Faults may prevent that, in which case the
    // backup reports the reason in `no_cut`, and may have gaps.
    let is_of_one_moment = no_cut.is_none();
    let newest = links.last().copied().filter(|_| is_of_one_moment).unwrap_or(0);
    let missing = (1..=acknowledged.max(newest)).find(|link| !links.contains(link));
    world.require(Invariant::BackupsAreOfOneMoment, missing.is_none(), || {
        format!(
            "{missing:?} is missing, although {acknowledged} was answered and {newest} is there"
        )
    });
}
