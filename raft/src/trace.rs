//! Debug logging of the rules: one line per event, with the topic (the log target), the peer, the
//! term and the event. The logger adds the time.
//!
//! The rules use the topics `VOTE TERM LEAD REPL CMIT PERS SNAP CONF`, the network uses `NETW`, and
//! the service `CLNT`. Every change of role or term, every reply to a candidate and every commit by
//! a leader is logged. Other messages are not.

/// Traces one event of a peer's rules: `trace!(rules, "VOTE", "grants …")`.
macro_rules! trace {
    ($rules:expr, $topic:literal, $($event:tt)+) => {
        log::debug!(
            target: $topic,
            "S{} T{} {}", $rules.me, $rules.current_term, format_args!($($event)+)
        )
    };
}

pub(crate) use trace;
