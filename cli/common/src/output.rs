//! Printing that survives a closed pipe. The standard macros panic when the reader has ended, as in
//! `oarlock status | head -1`.

use std::fmt::Display;
use std::io::{self, ErrorKind, Write};

use serde::Serialize;
use serde_json::Value;

/// Prints a line on standard output. A closed pipe is not an error.
pub fn say(line: impl Display) -> io::Result<()> {
    write(format!("{line}\n").as_bytes())
}

/// Writes `bytes` to standard output. A closed pipe is not an error.
pub fn write(bytes: &[u8]) -> io::Result<()> {
    write_to(&mut io::stdout().lock(), bytes)
}

/// Prints a note or a progress message on standard error, and ignores errors.
pub fn remark(line: impl Display) {
    // An error of standard error cannot be reported anywhere.
    let _ = io::stderr().write_all(format!("{line}\n").as_bytes());
}

/// Like [`remark`], without a newline.
pub fn remark_on_line(text: impl Display) {
    let _ = io::stderr().write_all(text.to_string().as_bytes());
}

/// Converts `value` to JSON. Many JSON readers round numbers above 2^53, so a `cluster_id` is
/// repeated as the string `cluster_id_text`.
pub fn json(value: &impl Serialize) -> serde_json::Result<Value> {
    let mut json = serde_json::to_value(value)?;
    if let Some(number) = json.get("cluster_id").map(ToString::to_string) {
        json["cluster_id_text"] = number.into();
    }
    Ok(json)
}

/// This program's name as the user typed it, so that a suggested command can be pasted.
pub fn program() -> String {
    std::env::args().next().unwrap_or_else(|| "oarlock".to_owned())
}

fn write_to(out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Failing(ErrorKind);

    impl Write for Failing {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(self.0.into())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_cluster_id_is_repeated_as_a_string() {
        #[derive(Serialize)]
        struct Cluster {
            cluster_id: u64,
        }
        let json = json(&Cluster { cluster_id: u64::MAX }).unwrap().to_string();
        assert_eq!(json, format!(r#"{{"cluster_id":{0},"cluster_id_text":"{0}"}}"#, u64::MAX));
    }

    #[test]
    fn a_closed_pipe_is_ignored_but_a_full_disk_is_an_error() {
        assert!(write_to(&mut Failing(ErrorKind::BrokenPipe), b"words").is_ok());
        assert!(write_to(&mut Failing(ErrorKind::StorageFull), b"words").is_err());
    }
}
