//! A controller. The tests make many, so all that they share must be in the store.

use oarlock_lab::{Config, Directory, End, LabStoredController, LabVersionedClerk};

use crate::versioned;

pub struct Controller {
    /// `Config::to_text` and `Config::from_text` turn a configuration into a value, and back.
    store: versioned::Clerk,
    /// `directory.end(name)` leads to a server that a configuration names.
    directory: Directory,
}

impl LabStoredController for Controller {
    fn new(store: End, directory: Directory) -> Self {
        Self { store: versioned::Clerk::new(store), directory }
    }

    fn init(&mut self, first: Config) {
        panic!("5A: write Controller::init, which stores `first` and installs its empty shards")
    }

    fn query(&mut self) -> Config {
        panic!("5A: write Controller::query, which reads the current configuration from the store")
    }

    fn change_to(&mut self, next: Config) {
        panic!("5A: write Controller::change_to, which moves shards and then makes `next` current")
    }

    fn recover(&mut self) {
        panic!("5B: write Controller::recover, which finishes the change of another controller")
    }
}
