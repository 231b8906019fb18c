//! The copy of the answers in which one mistake at a time can be switched on.

use std::sync::RwLock;

include!(concat!(env!("OUT_DIR"), "/modules.rs"));

static MADE: RwLock<&str> = RwLock::new("");

/// Switches the mistake `name` on, and all others off.
pub(crate) fn make(name: &'static str) {
    *MADE.write().expect("no thread panics with the lock") = name;
}

fn is_made(name: &str) -> bool {
    *MADE.read().expect("no thread panics with the lock") == name
}
