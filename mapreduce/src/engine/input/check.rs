//! Examines the head of each file before the work begins, so that a job does not fail hours later
//! at a file that is no text. Streams are left out, since they can be read only once.

use super::content::{self, HEAD_BYTES};
use super::decoded::Decoded;
use super::encoding::Encoding;
use super::file::InputFile;
use super::line_ends;
use super::text::Text;
use super::warning::Warning;
use crate::engine::Error;

/// Checks files that are to be decoded: refuses archives, workbooks and other binary files.
pub fn check_text(files: &[InputFile], encoding: Encoding) -> Result<(), Error> {
    for file in files.iter().filter(|file| file.bytes.is_some()) {
        Decoded::open(&file.whole(), encoding)?;
    }
    Ok(())
}

/// Checks files whose bytes go to commands as they are. Refuses the same files as [`check_text`],
/// and UTF-16. Warns of files whose line ends the commands are unlikely to know.
pub fn check_bytes(files: &[InputFile]) -> Result<Vec<Warning>, Error> {
    let mut warnings = Vec::new();
    let mut windows_files = Vec::new();
    let mut has_unix_file = false;
    for file in files.iter().filter(|file| file.bytes.is_some()) {
        let path = &file.path;
        let head = Text::open(&file.whole())?.read_up_to(HEAD_BYTES)?;

        content::refuse_known_format(&head, path)?;
        if matches!(head[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
            return Err(Error::Utf16 { path: path.clone() });
        }
        if let Some(encoding) = content::unmarked_utf16(&head) {
            let name = encoding.name();
            let why = format!(
                "the text is {name}; `iconv -f {name} -t UTF-8` makes a copy that can be read"
            );
            return Err(Error::Unsupported { path: path.clone(), why });
        }
        content::refuse_binary(&head, path)?;

        if line_ends::mostly_returns(&head) {
            let text = "its lines end with carriage returns alone, which most commands read as one \
                        line; `tr '\\r' '\\n' |` before the map command converts them";
            warnings.push(Warning::new(path, text));
        }
        match memchr::memchr(b'\n', &head) {
            Some(end) if head[..end].ends_with(b"\r") => windows_files.push(path),
            Some(_) => has_unix_file = true,
            None => {}
        }
    }

    if has_unix_file {
        let text = "its lines end with CR LF and those of other files with LF, so most commands find \
                    equal lines different; `tr -d '\\r' |` before the map command makes them alike";
        warnings.extend(windows_files.into_iter().map(|path| Warning::new(path, text)));
    }
    Ok(warnings)
}
