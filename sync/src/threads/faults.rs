//! Lets a test make a needed thread of a real process panic. Only builds with debug assertions have
//! this module.
//!
//! The test and the process communicate through files in the folder named by `OARLOCK_THREAD_FAULTS`:
//!
//! | file | made by | meaning |
//! |---|---|---|
//! | `started-NAME` | the process | A needed thread of this name was started. |
//! | `doomed-NAME` | the test | The first thread of this name that reaches a checkpoint halts there. |
//! | `halted` | the process | That thread has halted. It panics when the test removes this file. |

use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

static FOLDER: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| std::env::var_os("OARLOCK_THREAD_FAULTS").map(PathBuf::from));

pub(super) fn note_start(name: &str) {
    if let Some(folder) = &*FOLDER {
        File::create(folder.join(format!("started-{name}")))
            .expect("the test's folder takes files");
    }
}

/// `needed_as` gives the name of the calling thread, if it is a needed one.
pub(super) fn panic_if_told(needed_as: fn() -> Option<String>) {
    let Some(folder) = &*FOLDER else { return };
    let Some(name) = needed_as() else { return };

    // Of several threads with one name, only one can rename the file.
    let halted = folder.join("halted");
    if fs::rename(folder.join(format!("doomed-{name}")), &halted).is_err() {
        return;
    }
    while halted.exists() {
        std::thread::sleep(POLL_INTERVAL);
    }
    panic!("a test has asked for it");
}
