//! A chain of keys through all groups, each written after the reply to the one before. So the store of any one
//! moment has the beginning of the chain, without a gap.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::SystemTime;

use oarlock_kernel::true_wall_time;
use parking_lot::Mutex;

use crate::engine::random::millis;
use crate::nodes::client::{Clients, TAGS};
use crate::nodes::world::World;

/// A link's value has the chain's name and its own number between these, twice, since the header of a block may split
/// one copy.
const OPENING: char = '<';
const CLOSING: char = '>';

pub(super) struct Chain {
    name: &'static str,
    /// For each acknowledged link, the true time from its first attempt to its reply. The links are numbered from 1.
    times: Mutex<Vec<Range<SystemTime>>>,
}

impl Chain {
    pub(super) fn new(name: &'static str) -> Self {
        Self { name, times: Mutex::default() }
    }

    /// Adds links until the faults end.
    pub(super) fn write(&self, world: &'static World) {
        let mut clients = Clients::new(world);
        let mut began = true_wall_time();
        while world.has_faults() {
            let link = self.acknowledged() + 1;
            let tag = TAGS[link % TAGS.len()];
            let value = format!("{OPENING}{} {link}{CLOSING}", self.name).repeat(2);
            let is_done = clients
                .any()
                .ask_words(&["SET", &format!("{tag}{}.{link}", self.name), &value])
                .is_done();
            if is_done {
                self.times.lock().push(began..true_wall_time());
            }

            world.pause(millis(1)..millis(40));
            if is_done {
                began = true_wall_time();
            }
        }
    }

    /// The number of the last link that was answered.
    pub(super) fn acknowledged(&self) -> usize {
        self.times.lock().len()
    }

    /// The times of `link`, which was answered.
    pub(super) fn time_of(&self, link: usize) -> Range<SystemTime> {
        self.times.lock()[link - 1].clone()
    }

    /// The links in the directory `path`. Values stand as they are in logs and snapshots, so no node is needed.
    pub(super) fn links_in(&self, path: &Path) -> BTreeSet<usize> {
        if let Ok(entries) = fs::read_dir(path) {
            let paths = entries.map(|entry| entry.expect("the directory can be listed").path());
            return paths.flat_map(|path| self.links_in(&path)).collect();
        }

        let bytes = fs::read(path).expect("the file can be read");
        let text = String::from_utf8_lossy(&bytes);
        let number_in = |rest: &str| rest.split_once(CLOSING)?.0.parse().ok();
        text.split(&format!("{OPENING}{} ", self.name)).skip(1).filter_map(number_in).collect()
    }
}
