//! The checks of what the clients have recorded: no acknowledged write is lost, and the history is
//! linearizable.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use oarlock_linearizability::{Verdict, check, picture};

use crate::clients::Login;
use crate::record::Observations;

const CHECK_BUDGET: Duration = Duration::from_secs(60);

/// What is wrong with a history.
pub(crate) struct HistoryFindings {
    /// The failures that the check has found. There is one message for each error reply that a correct cluster never
    /// returns. There is also one if the history is not linearizable, or if the checker could not decide.
    pub(crate) failures: Vec<String>,
    /// Whether the check has run out of time.
    pub(crate) is_undecided: bool,
}

/// Checks the history for linearizability. If the check does not pass, writes a diagram of the
/// history with this `title` to `dir`.
pub(crate) fn check_history(
    record: &Observations,
    dir: &Path,
    title: &str,
) -> anyhow::Result<HistoryFindings> {
    let mut failures = record.unexpected.clone();
    let verdict = check(&record.history, CHECK_BUDGET);
    match &verdict {
        Verdict::Linearizable => return Ok(HistoryFindings { failures, is_undecided: false }),
        Verdict::Unknown(keys) => {
            failures.push(format!("undecided: the check timed out on {} keys", keys.len()));
        }
        Verdict::Illegal(violations) => failures.push(format!(
            "NOT LINEARIZABLE: {} keys; {:?}",
            violations.len(),
            violations[0].operation
        )),
    }

    let file = dir.join("history.html");
    fs::write(&file, picture(&record.history, &verdict, title))?;
    failures.push(format!("diagram of the history: {}", file.display()));
    Ok(HistoryFindings { failures, is_undecided: matches!(verdict, Verdict::Unknown(_)) })
}

/// Reads back the keys that the clients wrote exactly once. Returns a failure message if such a key is missing although
/// its write was acknowledged.
pub(crate) fn missing_writes(
    record: &Observations,
    address: SocketAddr,
    login: &Login,
) -> Option<String> {
    let mut missing = Vec::new();
    let mut connection = match login.connect(address) {
        Ok(connection) => connection,
        Err(error) => return Some(format!("cannot read back the acknowledged writes: {error}")),
    };
    for chunk in record.acknowledged.chunks(100) {
        let mut command = redis::pipe();
        for (key, _) in chunk {
            command.get(key);
        }
        let found: Vec<Option<String>> = match command.query(&mut connection) {
            Ok(found) => found,
            Err(error) => {
                return Some(format!("cannot read back the acknowledged writes: {error}"));
            }
        };
        let wrong =
            chunk.iter().zip(found).filter(|((_, value), found)| found.as_ref() != Some(value));
        missing.extend(wrong.map(|((key, _), _)| key.as_str()));
    }
    let count = missing.len();
    (count > 0).then(|| format!("LOST: {count} acknowledged writes, such as {}", missing[0]))
}
