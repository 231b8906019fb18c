//! What commands print. The standard macros panic if the reader of a pipe has gone, as `oarlock status | head -1` does.

use std::fmt::Display;
use std::io::{self, ErrorKind, Write};

use serde::Serialize;
use serde_json::Value;

/// Prints a line on standard output. A reader that has gone has seen enough: that is no error.
pub(crate) fn say(line: impl Display) -> io::Result<()> {
    write(format!("{line}\n").as_bytes())
}

/// Writes `bytes` on standard output as they are; see [`say`].
pub(crate) fn write(bytes: &[u8]) -> io::Result<()> {
    write_to(&mut io::stdout().lock(), bytes)
}

/// Prints a line on standard error, if anything reads it: what a command does meanwhile, or would like to add.
pub(crate) fn remark(line: impl Display) {
    // There is no other place to complain about it.
    let _ = io::stderr().write_all(format!("{line}\n").as_bytes());
}

/// Like [`remark`], without the end of a line.
pub(crate) fn remark_on_line(text: impl Display) {
    let _ = io::stderr().write_all(text.to_string().as_bytes());
}

/// `value` as JSON. A cluster's number may be above 2^53, which many readers of JSON round: so it is there as a text as
/// well.
pub(crate) fn json(value: &impl Serialize) -> serde_json::Result<Value> {
    let mut json = serde_json::to_value(value)?;
    if let Some(number) = json.get("cluster_id").map(ToString::to_string) {
        json["cluster_id_text"] = number.into();
    }
    Ok(json)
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
    fn a_number_of_a_cluster_is_there_as_a_text_too() {
        #[derive(Serialize)]
        struct Cluster {
            cluster_id: u64,
        }
        let json = json(&Cluster { cluster_id: u64::MAX }).unwrap().to_string();
        assert_eq!(json, format!(r#"{{"cluster_id":{0},"cluster_id_text":"{0}"}}"#, u64::MAX));
    }

    #[test]
    fn a_reader_that_has_gone_is_no_error_and_a_full_disk_is_one() {
        assert!(write_to(&mut Failing(ErrorKind::BrokenPipe), b"words").is_ok());
        assert!(write_to(&mut Failing(ErrorKind::StorageFull), b"words").is_err());
    }
}
