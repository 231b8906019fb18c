//! Checks whether a history of versioned gets and puts is linearizable.
//!
//! The versions already give the order of the puts, so the check needs no search and cannot run out
//! of time. The start and end times of the calls give a lower and an upper bound for the time at
//! which each version was created. The history is linearizable if the versions can be given
//! ascending creation times within those bounds.
//!
//! A put that is refused at version `v` proves that version `v + 1` existed when the put returned.
//! But it proves that only if `v` is known to have existed before the put began, for example
//! because a get had returned `v`.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// The creation time of a version that was never created.
const NEVER: Duration = Duration::MAX;

/// No test makes this many puts.
const VERSIONS_MAX: usize = 1 << 22;

/// The kind of a call, with its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallKind {
    /// A get that returned the call's value and version.
    Get,
    /// A put that took effect. The call's `version` is the version that the put expected, and its
    /// `value` is the value that it wrote.
    Put,
    /// A put whose result is unknown.
    MaybePut,
    /// A put that was refused because the key had another version.
    RefusedPut,
}

/// One call of a client.
#[derive(Debug)]
pub struct VersionedCall {
    /// What the call was, and how it ended.
    pub kind: CallKind,
    /// The value that was put or found.
    pub value: String,
    /// The version that was named or found.
    pub version: u64,
    /// When the call began.
    pub called: Duration,
    /// When the call returned.
    pub returned: Duration,
}

impl fmt::Display for VersionedCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, value, version, called, returned } = self;
        let what = match kind {
            CallKind::Get => "a get finds",
            CallKind::Put => "a put succeeds with",
            CallKind::MaybePut => "a put is in doubt with",
            CallKind::RefusedPut => "a put is refused with",
        };
        write!(f, "{called:.3?} to {returned:.3?}: {what} {value:?} at version {version}")
    }
}

/// Builds an error message: `sentence`, followed by one line per call. If there are many calls,
/// only the first few and the last few are shown.
fn with_calls<'a>(sentence: String, calls: impl IntoIterator<Item = &'a VersionedCall>) -> String {
    const AT_EACH_END: usize = 6;

    let mut calls: Vec<_> = calls.into_iter().collect();
    calls.sort_by_key(|call| call.called);
    let mut lines: Vec<_> = calls.iter().map(ToString::to_string).collect();
    if lines.len() > 2 * AT_EACH_END {
        lines.splice(AT_EACH_END..lines.len() - AT_EACH_END, ["…".to_owned()]);
    }
    sentence + "\n  " + &lines.join("\n  ")
}

/// The recorded calls of each key, indexed by version. The version of a put is the one that it
/// expected, and the version of a get is the one that it returned.
#[derive(Default)]
pub struct VersionedHistory(BTreeMap<String, Vec<Vec<VersionedCall>>>);

impl VersionedHistory {
    /// Adds a call on `key`.
    pub fn push(&mut self, key: &str, call: VersionedCall) {
        let by_version = self.0.entry(key.to_owned()).or_default();
        let version = call.version as usize;
        assert!(version < VERSIONS_MAX, "{key:?} has version {version}, but each put adds only 1");

        // A put at `version` may have created `version + 1`, so add an entry for that version too.
        by_version.resize_with(by_version.len().max(version + 2), Vec::new);
        by_version[version].push(call);
    }

    /// Checks that the history is linearizable. The error names the first key whose history is not,
    /// and gives the reason.
    pub fn check(&self) -> Result<(), String> {
        for (key, by_version) in &self.0 {
            check_key(by_version).map_err(|reason| format!("{key:?}: {reason}"))?;
        }
        Ok(())
    }
}

fn check_key(by_version: &[Vec<VersionedCall>]) -> Result<(), String> {
    use CallKind::{Get, MaybePut, Put, RefusedPut};
    let calls =
        |version: usize, kind| by_version[version].iter().filter(move |call| call.kind == kind);

    // The bounds on the creation time of the most recently checked version.
    let mut earliest = Duration::ZERO;
    let mut latest = Duration::ZERO;

    for version in 1..by_version.len() {
        let previous = version - 1;

        let successful_puts: Vec<_> = calls(previous, Put).collect();
        let possible_creators = match successful_puts.len() {
            0 => calls(previous, MaybePut).collect(),
            1 => successful_puts,
            _ => {
                return Err(with_calls(
                    format!("several puts made version {version}"),
                    successful_puts,
                ));
            }
        };

        let mut with_value = calls(previous, Put).chain(calls(version, Get));
        if let Some(first) = with_value.next()
            && let Some(other) = with_value.find(|call| call.value != first.value)
        {
            return Err(with_calls(format!("version {version} has two values"), [first, other]));
        }

        // Lower bound: the version was created after the first put with a matching value began. It
        // was also created after the start of every get that still returned the previous version.
        let first_put_began = possible_creators
            .into_iter()
            .filter(|put| calls(version, Get).all(|get| get.value == put.value))
            .map(|put| put.called)
            .min();
        earliest = earliest.max(first_put_began.unwrap_or(NEVER));
        earliest = calls(previous, Get).map(|get| get.called).fold(earliest, Duration::max);

        // Upper bound: the version was created before any call returned that proves its existence.
        // Such calls are the put that created it, a get that returned it, and a refused put at the
        // previous version.
        let refused = calls(previous, RefusedPut).filter(|put| put.called > latest);
        let witnesses = refused.chain(calls(previous, Put)).chain(calls(version, Get));
        latest = witnesses.map(|call| call.returned).min().unwrap_or(NEVER);

        if earliest > latest {
            let but = match earliest {
                NEVER => "no put can have made it".to_owned(),
                _ => format!("cannot have existed before {earliest:.3?}"),
            };
            let sentence = format!("version {version} is seen by {latest:.3?}, but {but}");
            return Err(with_calls(sentence, by_version[previous..=version].iter().flatten()));
        }
    }
    Ok(())
}

#[test]
fn wrong_histories_of_versions_are_found() {
    use CallKind::{Get, MaybePut, Put, RefusedPut};

    // The calls happen one after the other, a second apart.
    let is_valid = |calls: &[(CallKind, &str, u64)]| {
        let mut history = VersionedHistory::default();
        for (second, &(kind, value, version)) in (1..).zip(calls) {
            let value = value.to_owned();
            let time = Duration::from_secs(second);
            history.push("k", VersionedCall { kind, value, version, called: time, returned: time });
        }
        history.check().is_ok()
    };

    assert!(is_valid(&[
        (Get, "", 0),
        (Put, "a", 0),
        (RefusedPut, "b", 0),
        (MaybePut, "c", 1),
        (Get, "c", 2)
    ]));
    assert!(is_valid(&[(RefusedPut, "a", 1), (MaybePut, "a", 0), (Get, "", 0)]));

    assert!(!is_valid(&[(Put, "a", 0), (Get, "", 0)]), "a stale read");
    assert!(!is_valid(&[(Put, "a", 0), (Put, "b", 0)]), "a lost put");
    assert!(!is_valid(&[(Put, "a", 0), (Get, "b", 1)]), "a value that was not put");
    assert!(!is_valid(&[(Get, "a", 1), (Put, "a", 0)]), "a value before its put");
    assert!(!is_valid(&[(Put, "a", 0), (Get, "a", 2)]), "a put that took effect twice");
    assert!(!is_valid(&[(Put, "a", 0), (RefusedPut, "b", 1)]), "a refusal without cause");
}
