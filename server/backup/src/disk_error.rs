//! Rewords the storage engine's errors for files that do not belong to a running node.
//!
//! The engine's messages contain advice for the operator of a node, which does not apply here. Some layers pass those
//! errors on as text, so the advice is recognised by its wording.

use std::error::Error;
use std::iter::successors;

/// The advice that the storage engine appends to its error messages.
const ADVICE_FOR_NODES: [&str; 3] = [
    "; fix the cause and start the node again",
    "; free some space, and it goes on by itself",
    "; start the node again",
];

/// Rewords `error` for a command-line tool. Removes the advice that is meant for a node's operator, and adds suitable
/// advice if a disk is full. Returns `None` if the text needs no change.
pub fn for_tool(error: &(dyn Error + 'static)) -> Option<String> {
    let mut links = Vec::new();
    let mut has_advice = false;
    // The engine's message includes its cause, which the rest of the chain would repeat.
    for link in successors(Some(error), |&link| link.source()).map(ToString::to_string) {
        has_advice = ADVICE_FOR_NODES.iter().any(|advice| link.contains(advice));
        links.push(ADVICE_FOR_NODES.iter().fold(link, |link, advice| link.replace(advice, "")));
        if has_advice {
            break;
        }
    }

    let text = links.join(": ");
    let tells_of = |code: &i32| text.contains(&format!("(os error {code})"));
    if [libc::ENOSPC, libc::EDQUOT].iter().any(tells_of) {
        return Some(format!("{text}; make room on that disk, or choose another"));
    }
    has_advice.then_some(text)
}

#[cfg(test)]
mod tests {
    use std::io;

    use oarlock_storage::StorageError;

    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("no backup")]
    struct NoBackup(#[source] Box<dyn Error>);

    #[test]
    fn storage_errors_shown_by_tools_omit_the_advice_meant_for_nodes() {
        let cause = io::Error::from_raw_os_error;
        let failed =
            |code| StorageError::Io { operation: "write", path: "a".into(), source: cause(code) };
        let full = StorageError::NoSpace {
            operation: "write",
            path: "a".into(),
            source: cause(libc::EDQUOT),
        };
        let errors: [(Box<dyn Error>, &str); 5] = [
            (
                failed(libc::ENOSPC).into(),
                "(os error 28); make room on that disk, or choose another",
            ),
            (full.into(), "); make room on that disk, or choose another"),
            (failed(libc::EIO).into(), "(os error 5)"),
            (
                format!("{}; nothing was changed", failed(libc::EIO)).into(),
                "5); nothing was changed",
            ),
            (StorageError::Latched(failed(libc::EIO).to_string()).into(), "(os error 5)"),
        ];
        for (error, end) in errors {
            let text = for_tool(&NoBackup(error)).unwrap();
            assert!(text.starts_with("no backup: ") && text.ends_with(end), "{text}");
            assert_eq!(text.matches("os error").count(), 1, "{text}");
        }
    }
}
