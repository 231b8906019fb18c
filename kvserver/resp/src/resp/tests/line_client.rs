//! A client on a real socket, whose commands and replies are lines of text.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct Client(pub(super) BufReader<TcpStream>);

impl Client {
    pub(super) fn send(&mut self, line: &str) {
        self.0.get_mut().write_all(format!("{line}\r\n").as_bytes()).unwrap();
    }

    /// The next reply, with spaces between its strings; empty if the connection is closed.
    pub(super) fn reply(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        let length = line.get(1..).and_then(|number| number.trim().parse::<usize>().ok());
        match (line.as_bytes().first(), length) {
            (Some(b'%'), Some(len)) => {
                (0..2 * len).map(|_| self.reply()).collect::<Vec<_>>().join(" ")
            }
            (Some(b'*' | b'>' | b'~'), Some(len)) => {
                (0..len).map(|_| self.reply()).collect::<Vec<_>>().join(" ")
            }
            (Some(b'$' | b'='), Some(len)) => {
                let mut bytes = vec![0; len + 2];
                self.0.read_exact(&mut bytes).unwrap();
                String::from_utf8_lossy(&bytes[..len]).into_owned()
            }
            _ => line.trim_end().to_owned(),
        }
    }

    /// The reply to the last of the commands in `lines`, which are separated by `;`.
    pub(super) fn ask(&mut self, lines: &str) -> String {
        let replies = lines.split(';').map(|line| {
            self.send(line.trim());
            self.reply()
        });
        replies.reduce(|_, later| later).unwrap()
    }
}
