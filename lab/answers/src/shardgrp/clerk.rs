//! The client's side: sends a request to the group that owns its key, until one has answered.

use std::collections::BTreeMap;

use oarlock_lab::{
    Config, Directory, End, GroupId, LabGroupClerk, LabStoredController, PutError, shard_of,
};

use super::controller::Controller;
use super::messages::{Reply, Request};
use crate::rsm::Caller;

/// A client of the service.
pub struct Clerk {
    controller: Controller,
    directory: Directory,
    /// The last configuration that the clerk has seen.
    config: Config,
    /// A `Caller` for each group that the clerk has contacted. The `Caller` remembers which server
    /// leads that group.
    callers: BTreeMap<GroupId, Caller>,
}

impl LabGroupClerk for Clerk {
    fn new(store: End, directory: Directory) -> Self {
        let controller = Controller::new(store, directory.clone());
        Self { controller, directory, config: Config::default(), callers: BTreeMap::new() }
    }

    fn get(&mut self, key: &str) -> Option<(String, u64)> {
        match self.request(key, &Request::Get { key: key.to_owned() }) {
            (Reply::Found(found), _) => found,
            _ => unreachable!("a get is answered with `Found`"),
        }
    }

    fn put(&mut self, key: &str, value: &str, version: u64) -> Result<(), PutError> {
        let put = Request::Put { key: key.to_owned(), value: value.to_owned(), version };
        match self.request(key, &put) {
            (Reply::Put(Err(PutError::Version)), true) => Err(PutError::Maybe),
            (Reply::Put(result), _) => result,
            _ => unreachable!("a put is answered with `Put`"),
        }
    }
}

impl Clerk {
    /// Sends `request` to the group that owns `key`, and retries until it gets a reply. Also
    /// returns whether an earlier attempt, at this group or another, may have taken effect.
    fn request(&mut self, key: &str, request: &Request) -> (Reply, bool) {
        let mut is_in_doubt = false;
        loop {
            let group = self.config.owners[shard_of(key)];
            if let Some(names) = self.config.groups.get(&group) {
                let connect = || Caller::of(&self.directory, names);
                let caller = self.callers.entry(group).or_insert_with(connect);
                let reply = caller.try_each(request);
                is_in_doubt |= caller.take_doubt();
                match reply {
                    Some(Reply::WrongGroup) => Caller::pause(),
                    Some(reply) => return (reply, is_in_doubt),
                    // The group may have left, and be down for ever.
                    None => {}
                }
            }
            self.config = self.controller.query();
        }
    }
}
