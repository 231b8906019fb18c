//! Writes the record of a run to files.

use std::path::PathBuf;
use std::{env, fs, io, path};

use crate::page;
use crate::record::Record;

/// The folder for records and pages.
pub(crate) fn page_folder() -> PathBuf {
    let chosen = env::var_os("OARLOCK_PAGE_DIR").filter(|folder| !folder.is_empty());
    let folder = PathBuf::from(chosen.unwrap_or_else(|| "lab-logs".into()));
    path::absolute(&folder).unwrap_or(folder)
}

/// Writes `record` and its page, and returns the page's path.
pub(super) fn write_files(record: &Record) -> io::Result<PathBuf> {
    let folder = page_folder();
    fs::create_dir_all(&folder)?;
    let short_name = record.test.rsplit("::").next().unwrap_or_default();
    let path = folder.join(format!("{short_name}-{}.jsonl", record.seed));
    fs::write(&path, record.to_json_lines())?;

    let path = path.with_extension("html");
    fs::write(&path, page::render(record))?;
    Ok(path)
}
