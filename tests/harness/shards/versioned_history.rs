//! Whether a history of versioned puts is linearizable.
//!
//! Versions give the order of the puts, so there is nothing to search, and the check never runs out of time. Each call
//! says of some versions how early or how late they can have come into being, and these moments must ascend. A refused
//! put counts only if its version is known to have existed before the call, as the version of a get has.

use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Seen {
    /// A get found this value and version.
    Got,
    /// A put of this value at this version took effect,
    Put,
    /// may have,
    Maybe,
    /// or did not.
    Refused,
}

#[derive(Debug)]
pub(super) struct Call {
    pub(super) seen: Seen,
    pub(super) value: String,
    pub(super) version: u64,
    pub(super) called: Duration,
    pub(super) returned: Duration,
}

/// The calls of each key, by the version that they name.
#[derive(Default)]
pub(super) struct Versions(BTreeMap<String, Vec<Vec<Call>>>);

impl Versions {
    pub(super) fn push(&mut self, key: &str, call: Call) {
        let (by_version, version) =
            (self.0.entry(key.to_owned()).or_default(), call.version as usize);
        by_version.resize_with(by_version.len().max(version + 2), Vec::new);
        by_version[version].push(call);
    }

    pub(super) fn check(&self) -> Result<(), String> {
        self.0
            .iter()
            .try_for_each(|(key, calls)| check(calls).map_err(|why| format!("{key:?}: {why}")))
    }
}

fn check(by_version: &[Vec<Call>]) -> Result<(), String> {
    let calls =
        |version: usize, seen| by_version[version].iter().filter(move |call| call.seen == seen);
    // Between these the version before came into being; `MAX` stands for never.
    let (mut earliest, mut latest) = (Duration::ZERO, Duration::ZERO);
    for version in 1..by_version.len() {
        let before = version - 1;
        let sure: Vec<_> = calls(before, Seen::Put).collect();
        let makers = match sure.len() {
            0 => calls(before, Seen::Maybe).collect(),
            1 => sure,
            _ => return Err(format!("several puts made version {version}: {sure:?}")),
        };
        let fits = |put: &&Call| calls(version, Seen::Got).all(|get| get.value == put.value);
        let made = makers.into_iter().filter(fits).map(|put| put.called).min();
        let still_old = calls(before, Seen::Got).map(|get| get.called);
        earliest = still_old.fold(earliest.max(made.unwrap_or(Duration::MAX)), Duration::max);
        let refused = calls(before, Seen::Refused).filter(|put| put.called > latest);
        let witnesses = refused.chain(calls(before, Seen::Put)).chain(calls(version, Seen::Got));
        latest = witnesses.map(|call| call.returned).min().unwrap_or(Duration::MAX);
        if earliest > latest {
            let around = &by_version[before..=version];
            return Err(format!("version {version} is seen at {latest:?}, too early: {around:?}"));
        }
    }
    Ok(())
}

#[test]
fn wrong_histories_of_versions_are_found() {
    use Seen::{Got, Maybe, Put, Refused};
    let holds = |calls: &[(Seen, &str, u64)]| {
        let mut versions = Versions::default();
        for (at, &(seen, value, version)) in (1..).zip(calls) {
            let (value, called) = (value.to_owned(), Duration::from_secs(at));
            versions.push("k", Call { seen, value, version, called, returned: called });
        }
        versions.check().is_ok()
    };
    assert!(holds(&[
        (Got, "", 0),
        (Put, "a", 0),
        (Refused, "b", 0),
        (Maybe, "c", 1),
        (Got, "c", 2)
    ]));
    assert!(holds(&[(Refused, "a", 1), (Maybe, "a", 0), (Got, "", 0)]));
    assert!(!holds(&[(Put, "a", 0), (Got, "", 0)]), "a stale read");
    assert!(!holds(&[(Put, "a", 0), (Put, "b", 0)]), "a lost put");
    assert!(!holds(&[(Put, "a", 0), (Got, "b", 1)]), "a value that was not put");
    assert!(!holds(&[(Got, "a", 1), (Put, "a", 0)]), "a value before its put");
    assert!(!holds(&[(Put, "a", 0), (Got, "a", 2)]), "a put that counts twice");
    assert!(!holds(&[(Put, "a", 0), (Refused, "b", 1)]), "a refusal without cause");
}
