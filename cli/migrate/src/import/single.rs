//! Makes a new cluster appear as the single server that it replaces.
//!
//! Some programs send `CLUSTER INFO` even when they are configured for a single server, and use different key names if
//! that command succeeds. After a migration from a single server, such a program would not find its imported keys.

use oarlock_cli::progress::ProgressReporter;
use oarlock_cli::resp::Reply;

use super::source::Source;
use super::target::Target;

/// Sets `cluster-enabled no`, if the cluster has no keys yet. A sharded cluster is left unchanged. It is recognised by
/// having only one database.
pub(super) fn appear_as_one(target: &Target, progress: &ProgressReporter) -> anyhow::Result<()> {
    let databases = target.key_counts(None)?;
    if databases.len() <= 1 || databases.iter().any(|(_, keys)| *keys > 0) {
        return Ok(());
    }

    let mut session = target.lenient_session();
    if session.execute_one(0, &[b"CLUSTER", b"INFO"])?.error().is_some() {
        return Ok(());
    }
    progress.print(
        match session.execute_one(0, &[b"CONFIG", b"SET", b"cluster-enabled", b"no"])? {
            Reply::Error(_) => {
                "note: the source is a single server, but this user is not permitted to make the \
             cluster appear as one. If a program does not find its keys, run: CONFIG SET \
             cluster-enabled no"
            }
            _ => {
                "note: the cluster now appears as a single server, like the source. For cluster \
             clients, run: CONFIG SET cluster-enabled yes"
            }
        },
    );
    Ok(())
}

/// Whether the source is a server without cluster mode. Connection errors are ignored here, because the import reports
/// them.
pub(super) fn is_single_server(source: &Source) -> bool {
    let info = source.masters().ok().and_then(|masters| masters.first()?.connect().ok());
    info.is_some_and(|(_, info)| info.get("cluster_enabled") == Some("0"))
}
