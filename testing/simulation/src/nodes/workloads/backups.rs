//! Writes a chain of keys through all groups, each after the reply to the one before, and makes backups
//! meanwhile. A backup must have the beginning of the chain, without a gap.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, thread};

use oarlock_server::backup::NoCut;

use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Clients, TAGS};
use crate::nodes::operator::Operator;
use crate::nodes::world::{World, note};

/// A link's value has its number between these, twice, since the header of a block may split one copy.
const OPENING: &str = "<link ";
const CLOSING: char = '>';

pub(super) fn run(world: &'static World) {
    let acknowledged = &AtomicU64::new(0);
    thread::scope(|scope| {
        scope.spawn(|| write_chain(world, acknowledged));
        for number in (0..).take_while(|_| world.has_faults()) {
            world.pause(secs(1)..secs(4));
            back_up(world, number, acknowledged.load(Ordering::Relaxed));
        }
    });
}

fn write_chain(world: &'static World, acknowledged: &AtomicU64) {
    let mut clients = Clients::new(world);
    while world.has_faults() {
        let link = acknowledged.load(Ordering::Relaxed) + 1;
        let tag = TAGS[link as usize % TAGS.len()];
        let value = format!("{OPENING}{link}{CLOSING}").repeat(2);
        if clients.any().ask_words(&["SET", &format!("{tag}link.{link}"), &value]).is_done() {
            acknowledged.store(link, Ordering::Relaxed);
        }
        world.pause(millis(1)..millis(40));
    }
}

/// The links up to `acknowledged` were answered before this backup.
fn back_up(world: &World, number: u64, acknowledged: u64) {
    let destination = world.dir.join(format!("backup-{number}"));
    let no_cut = match Operator::at(world.any_node()).back_up(&destination) {
        Ok(no_cut) => no_cut,
        Err(error) => return note(format_args!("no backup: {error}")),
    };
    world.count(Counter::Backups);

    let mut links = BTreeSet::new();
    find_links(&destination, &mut links);
    fs::remove_dir_all(&destination).expect("the backup was just read");

    // Faults may keep the maker from finding one moment, and it then says so. But no node here is old.
    let is_of_one_moment = matches!(no_cut, None | Some(NoCut::OlderNodes));
    let newest = links.last().copied().filter(|_| is_of_one_moment).unwrap_or(0);
    let missing = (1..=acknowledged.max(newest)).find(|link| !links.contains(link));
    world.require(Invariant::BackupsAreOfOneMoment, missing.is_none(), || {
        format!(
            "{missing:?} is missing, although {acknowledged} was answered and {newest} is there"
        )
    });
}

/// Values stand as they are in logs and snapshots, so no node is needed to find them.
fn find_links(path: &Path, links: &mut BTreeSet<u64>) {
    if let Ok(entries) = fs::read_dir(path) {
        for entry in entries {
            find_links(&entry.expect("the backup can be listed").path(), links);
        }
        return;
    }

    let bytes = fs::read(path).expect("the backup can be read");
    let text = String::from_utf8_lossy(&bytes);
    let number_in = |rest: &str| rest.split_once(CLOSING)?.0.parse::<u64>().ok();
    links.extend(text.split(OPENING).skip(1).filter_map(number_in));
}
