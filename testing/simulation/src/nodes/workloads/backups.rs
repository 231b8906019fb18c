//! Makes backups while the [chain](super::chain) is written. A backup must contain a prefix of the
//! chain.

use std::{fs, thread};

use oarlock_server::backup::NoCut;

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

    // Faults may prevent a consistent cut across the groups, and the backup then reports that.
    // `OlderNodes` is not a valid reason here, because all nodes run the current build.
    let is_of_one_moment = matches!(no_cut, None | Some(NoCut::OlderNodes));
    let newest = links.last().copied().filter(|_| is_of_one_moment).unwrap_or(0);
    let missing = (1..=acknowledged.max(newest)).find(|link| !links.contains(link));
    world.require(Invariant::BackupsAreOfOneMoment, missing.is_none(), || {
        format!(
            "{missing:?} is missing, although {acknowledged} was answered and {newest} is there"
        )
    });
}
