//! Reads the files of settings, members and users.

use std::path::Path;

use oarlock_sync::text_file;

use crate::error::Error;

/// The text of `file`, with `\n` at the ends of its lines.
pub fn read(file: &Path) -> Result<String, Error> {
    let text = text_file::read(file)
        .map_err(|reason| Error::io(format!("cannot read {}", file.display()), reason))?;
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}
