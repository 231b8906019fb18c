//! The test logger: one line per event, in columns, from the peers and from the test itself.
//!
//! ```text
//! 004213 VOTE S1 T3 grants S2 T3 their last=17@2 ours=17@2
//! 004298 LEAD S2 T3 elected last=17@2 commit=15
//! 005000 TEST disconnect(2)
//! ```
//!
//! The columns are the time since the test began in units of 0.1 ms, the topic, the peer, its term,
//! and the event. The environment variable `OARLOCK_TRACE` chooses the topics that are printed as
//! they happen: `VOTE,LEAD`, or `all`. The most recent events of all topics are also kept in
//! memory, and are printed when a test fails, because a run in real time cannot be reproduced.

use std::collections::VecDeque;
use std::fmt::Write;
use std::sync::OnceLock;
use std::time::Instant;

use log::{LevelFilter, Log, Metadata, Record};
use parking_lot::Mutex;

const VARIABLE: &str = "OARLOCK_TRACE";
const ALL: &str = "all";
/// How many of the latest lines are remembered.
const RECENT_MAX: usize = 20_000;

static TRACER: OnceLock<Tracer> = OnceLock::new();

struct Tracer {
    printed: Vec<String>,
    history: Mutex<History>,
}

/// The trace of the running test.
struct History {
    began: Instant,
    recent: VecDeque<String>,
}

/// Begins the trace of a test, whose time starts at 0 now.
pub(crate) fn begin() {
    let history = || History { began: Instant::now(), recent: VecDeque::new() };
    let tracer = TRACER.get_or_init(|| Tracer {
        printed: topics(&std::env::var(VARIABLE).unwrap_or_default()),
        history: Mutex::new(history()),
    });
    *tracer.history.lock() = history();
    // This fails from the second test on, because the logger is already set.
    if log::set_logger(tracer).is_ok() {
        log::set_max_level(LevelFilter::Debug);
    }
}

/// The last lines of all topics, oldest first.
pub(crate) fn recent() -> String {
    let Some(tracer) = TRACER.get() else { return String::new() };
    let mut text = String::new();
    for line in &tracer.history.lock().recent {
        text.push_str(line);
        text.push('\n');
    }
    text
}

fn topics(choice: &str) -> Vec<String> {
    choice.split(',').map(|topic| topic.trim().to_uppercase()).filter(|t| !t.is_empty()).collect()
}

impl Tracer {
    fn prints(&self, topic: &str) -> bool {
        self.printed.iter().any(|chosen| chosen == topic || chosen.eq_ignore_ascii_case(ALL))
    }
}

impl Log for Tracer {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &Record<'_>) {
        let mut line = String::with_capacity(80);
        let mut history = self.history.lock();
        let tenths_ms = history.began.elapsed().as_micros() / 100;
        write!(line, "{tenths_ms:06} {} {}", record.target(), record.args())
            .expect("a string takes everything");
        if self.prints(record.target()) {
            eprintln!("{line}");
        }
        if history.recent.len() == RECENT_MAX {
            history.recent.pop_front();
        }
        history.recent.push_back(line);
    }

    fn flush(&self) {}
}
