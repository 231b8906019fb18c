//! The shard controller. All its state is in two keys of the store: one holds the current
//! configuration, and the other holds the next.
//!
//! Each configuration is written once to each of the two keys, so a key's version equals the number
//! of the configuration in it. If two controllers write the same number, the second put fails the
//! version check. That failure is harmless, so the controller does not look at the result.

use oarlock_lab::{Config, Directory, End, LabStoredController, LabVersionedClerk, SHARDS, trace};

use super::messages::{Keys, Reply, Request, Step};
use crate::rsm::Caller;
use crate::versioned;

/// The last configuration whose moves are all done.
const CURRENT: &str = "current";
/// The last configuration that a controller has begun to move to.
const NEXT: &str = "next";

/// One controller.
pub struct Controller {
    store: versioned::Clerk,
    directory: Directory,
}

impl LabStoredController for Controller {
    fn new(store: End, directory: Directory) -> Self {
        Self { store: versioned::Clerk::new(store), directory }
    }

    fn init(&mut self, first: Config) {
        self.change_to(first);
    }

    fn query(&mut self) -> Config {
        self.load(CURRENT)
    }

    fn change_to(&mut self, next: Config) {
        // Begin the change only if it directly follows the current configuration. That ensures that
        // the shard migrations of the previous change have finished.
        if next.num == self.query().num + 1 {
            self.save(NEXT, &next);
            self.recover();
        }
    }

    /// Carries out the change that is in the store, whichever controller has put it there.
    fn recover(&mut self) {
        // In this order, `next` is at most one ahead of `current`.
        let next = self.load(NEXT);
        let current = self.load(CURRENT);
        if next.num <= current.num {
            return;
        }
        let mut moving = (0..SHARDS).filter(|&shard| current.owners[shard] != next.owners[shard]);
        if moving.all(|shard| self.move_shard(shard, &current, &next).is_some()) {
            self.save(CURRENT, &next);
        }
    }
}

impl Controller {
    fn load(&mut self, key: &str) -> Config {
        self.store.get(key).map_or_default(|(text, _)| Config::from_text(&text))
    }

    fn save(&mut self, key: &str, config: &Config) {
        _ = self.store.put(key, &config.to_text(), config.num - 1);
    }

    /// Returns `None` if another controller has finished the change meanwhile.
    fn move_shard(&mut self, shard: usize, current: &Config, next: &Config) -> Option<()> {
        let num = next.num;
        trace!(
            "MOVE",
            "shard {shard} moves to group {} for configuration {num}", next.owners[shard]
        );
        let request = |step| Request::Move { num, shard, step };
        let mut new = Caller::of(&self.directory, &next.groups[&next.owners[shard]]);
        let Some(old) = current.groups.get(&current.owners[shard]) else {
            return self.insist(&mut new, num, &request(Step::Install(Keys::new()))).map(drop);
        };
        let mut old = Caller::of(&self.directory, old);

        if let Reply::Frozen(keys) = self.insist(&mut old, num, &request(Step::Freeze))? {
            self.insist(&mut new, num, &request(Step::Install(keys)))?;
            self.insist(&mut old, num, &request(Step::Delete))?;
        }
        Some(())
    }

    /// Sends one step of a migration to `group`, and retries until the group replies. Gives up with
    /// `None` if configuration `num` has become current. Another controller has then finished the
    /// change, and the group may have left and shut down for good.
    fn insist(&mut self, group: &mut Caller, num: u64, request: &Request) -> Option<Reply> {
        loop {
            if let Some(reply) = group.try_each(request) {
                return Some(reply);
            }
            if self.query().num >= num {
                return None;
            }
        }
    }
}
