//! Checks whether a history of a key-value store is linearizable: whether its operations can have
//! happened one at a time, each at some moment between its call and its return.
//!
//! The store has `Get`, `Put` and `Append`; every key starts with the empty string. Record each
//! call in a [`History`], with the client that made it and the times of its call and its return,
//! and [`check`] it:
//!
//! ```
//! use std::time::Duration;
//! use oarlock_linearizability::{Action, History, Operation, Verdict, check, picture};
//!
//! let at = |ms| Duration::from_millis(ms);
//! let operation = |client, action, called, returned| Operation {
//!     client,
//!     key: "colour".to_owned(),
//!     action,
//!     called: at(called),
//!     returned: Some(at(returned)),
//! };
//! let mut history = History::default();
//! history.push(operation(0, Action::Put("red".to_owned()), 0, 5));
//! history.push(operation(1, Action::Get { found: String::new() }, 2, 3));
//! assert_eq!(check(&history, Duration::from_secs(1)), Verdict::Linearizable);
//!
//! // The put has returned: every later read must see it.
//! history.push(operation(1, Action::Get { found: String::new() }, 6, 7));
//! let verdict = check(&history, Duration::from_secs(1));
//! assert!(matches!(&verdict, Verdict::Illegal(violations) if violations[0].offending == 2));
//! let html = picture(&history, &verdict, "a stale read");
//! assert!(html.starts_with("<!DOCTYPE html>"));
//! ```
//!
//! A call that never returned ([`Operation::returned`] is `None`: its client was killed) may have
//! taken effect at any time after it was made, or never.
//!
//! # How it works
//!
//! A history is linearizable if the operations of each key are, so each key is searched separately. The algorithm is
//! Wing and Gong's ("Testing and verifying concurrent objects", 1993), with Lowe's cache ("Testing for
//! linearizability", 2017). It builds a linear order by backtracking, and tries each operation that may come next. The
//! cache records each combination of ordered operations and resulting value, so that no combination is explored twice.
//!
//! Pruning rules keep the search from trying every order of concurrent appends. They follow from
//! the values that gets returned, and each file argues why its rules are sound:
//! - `prefixes`: states that no get can tell apart are one state.
//! - `segmentation`: which writes a returned value must consist of.
//! - `sources`: which puts a returned value may begin with.
//! - `search`: which steps need no alternative, and which states are dead ends.

mod check;
mod explain;
mod fenwick;
mod history;
mod invocation;
mod picture;
mod prefixes;
mod problem;
mod search;
mod segmentation;
mod sources;
mod verdict;

pub use check::check;
pub use history::{Action, History, Operation};
pub use picture::picture;
pub use verdict::{Undecided, Verdict, Violation};
