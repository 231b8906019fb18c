//! Detects Redis's append-only files (AOF), so that they are not mistaken for a complete snapshot.
//!
//! An AOF directory has an RDB file as its base. Later writes are commands in additional files, which an import does
//! not read.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::bail;
use oarlock_cli::output::remark;

pub(super) const FIX: &str = "Import from the running server. If that is gone, copy all its append-only files to \
     DIR/appendonlydir, or its single one to DIR; start `redis-server --appendonly yes --dir \
     DIR`, with the old server's --appendfilename; check that `INFO keyspace` shows the keys; and \
     import from there";

/// Fails if `path` is an append-only directory, or the `dir` of a server that has one.
pub(super) fn refuse_directory(path: &Path) -> anyhow::Result<()> {
    if [path, &path.join("appendonlydir")].into_iter().any(|dir| !increments_in(dir).is_empty()) {
        bail!("it holds append-only files, whose commands an import does not read. {FIX}");
    }
    Ok(())
}

/// Fails if the AOF has writes after the base file at `path`, and warns if that cannot be determined.
pub(super) fn check_base(path: &Path) -> anyhow::Result<()> {
    let increments = path.parent().map_or_default(increments_in);
    let is_empty = |file: &PathBuf| file.metadata().is_ok_and(|it| it.len() == 0);
    if let Some(file) = increments.iter().find(|file| !is_empty(file)) {
        bail!(
            "it is the base of an append-only directory, and lacks the later writes in {}. {FIX}",
            file.display()
        );
    }
    if increments.is_empty() {
        remark(format_args!(
            "warning: {} is the base of an append-only directory, and lacks all writes since the server last \
             rewrote that. {FIX}",
            path.display()
        ));
    }
    Ok(())
}

/// The incremental AOF files in `dir`. The result is empty if the directory cannot be listed.
fn increments_in(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| path.as_os_str().as_encoded_bytes().ends_with(b".incr.aof")).collect()
}
