//! A client that keeps writing during a test.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, SystemTime};

use redis::Commands as _;

use crate::support::processes::redis_at;

/// Writes the keys 0, 1, 2, … one after the other.
pub(super) struct Writer {
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<Vec<SystemTime>>,
}

impl Writer {
    pub(super) fn start(addr: &str) -> Self {
        let mut redis = redis_at(addr);
        let is_over = Arc::new(AtomicBool::new(false));
        let ends = is_over.clone();
        let thread = std::thread::spawn(move || {
            let mut moments = Vec::new();
            while !ends.load(Ordering::SeqCst) {
                if redis.set::<_, _, ()>(moments.len(), "v").is_ok() {
                    moments.push(SystemTime::now());
                }
                sleep(Duration::from_millis(5));
            }
            moments
        });
        Self { is_over, thread }
    }

    /// When the write of each key was acknowledged.
    pub(super) fn end(self) -> Vec<SystemTime> {
        self.is_over.store(true, Ordering::SeqCst);
        self.thread.join().unwrap()
    }
}
