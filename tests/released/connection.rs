//! A connection to a node that returns replies in their wire format.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

pub(crate) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(crate) fn open(port: u16) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", port)).expect("a node listens");
        stream.set_read_timeout(Some(Duration::from_secs(30))).expect("a time-out that is not 0");
        Self(BufReader::new(stream))
    }

    pub(crate) fn send(&mut self, words: &[Vec<u8>]) {
        let mut request = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            request.extend(format!("${}\r\n", word.len()).bytes());
            request.extend(word);
            request.extend(b"\r\n");
        }
        self.0.get_mut().write_all(&request).expect("the connection is open");
    }

    /// The next answer or message.
    pub(crate) fn receive(&mut self) -> Vec<u8> {
        let mut answer = Vec::new();
        self.read_value(&mut answer);
        answer
    }

    /// Reads one value, including all nested values.
    fn read_value(&mut self, answer: &mut Vec<u8>) {
        let from = answer.len();
        self.0.read_until(b'\n', answer).expect("an answer in time");
        let line = String::from_utf8_lossy(&answer[from..]).into_owned();
        // Null has the length -1, and nothing behind it.
        let length = || line[1..].trim_end().parse::<usize>().unwrap_or(0);
        match line.as_bytes().first() {
            Some(b'$' | b'=') if !line.starts_with("$-1") => {
                let body = length() + 2;
                let at = answer.len();
                answer.resize(at + body, 0);
                self.0.read_exact(&mut answer[at..]).expect("as long as it says");
            }
            Some(b'*' | b'~' | b'>') => (0..length()).for_each(|_| self.read_value(answer)),
            Some(b'%') => (0..2 * length()).for_each(|_| self.read_value(answer)),
            Some(_) => {}
            None => panic!("the node closed the connection"),
        }
    }
}
