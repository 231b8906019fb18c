//! What a node answered when it was released, byte by byte, and what it answers now.
//!
//! A dialogue is a text file. `> SET a b` is a request: words between blanks, with `\xNN`, `\r` and `\n` for other
//! bytes and `""` for an empty word. The line below is the whole answer as it is on the wire, written the same way;
//! `~ a b` instead asks only that the answer contains these words. `= ` opens a new connection.

use std::fmt::Write as _;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use crate::RECORD;
use crate::program::Cluster;

struct Connection(BufReader<TcpStream>);

impl Connection {
    fn open(port: u16) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", port)).expect("a node listens");
        stream.set_read_timeout(Some(Duration::from_secs(30))).expect("a time-out that is not 0");
        Self(BufReader::new(stream))
    }

    fn ask(&mut self, words: &[Vec<u8>]) -> Vec<u8> {
        let mut request = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            request.extend(format!("${}\r\n", word.len()).bytes());
            request.extend(word);
            request.extend(b"\r\n");
        }
        self.0.get_mut().write_all(&request).expect("the connection is open");
        let mut answer = Vec::new();
        self.read_value(&mut answer);
        answer
    }

    /// Reads one value with all that is in it.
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

/// The bytes that a word of a dialogue stands for.
fn bytes_of(word: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut rest = if word == "\"\"" { "" } else { word };
    while let Some((plain, escaped)) = rest.split_once('\\') {
        bytes.extend(plain.bytes());
        let (byte, length) = match escaped.as_bytes().first() {
            Some(b'r') => (b'\r', 1),
            Some(b'n') => (b'\n', 1),
            Some(b'x') => (u8::from_str_radix(&escaped[1..3], 16).expect("two digits"), 3),
            _ => panic!("what is \\{escaped}?"),
        };
        bytes.push(byte);
        rest = &escaped[length..];
    }
    bytes.extend(rest.bytes());
    bytes
}

/// Replays the dialogue in the file `path` against the `nth` node of `cluster`, or records the
/// node's answers.
#[track_caller]
pub(crate) fn hold(path: &Path, cluster: &Cluster, nth: u16) {
    let text =
        fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let open = || Connection::open(cluster.first_port + nth);
    let (mut connection, mut answer) = (open(), None);
    let (mut recorded, mut wrong) = (String::new(), Vec::new());
    for (number, line) in (1..).zip(text.lines()) {
        let mut line = line.to_owned();
        if let Some(request) = line.strip_prefix("> ") {
            let words: Vec<_> = request.split(' ').map(bytes_of).collect();
            answer = Some(connection.ask(&words).escape_ascii().to_string());
        } else if line == "= " {
            connection = open();
        } else if let Some(answer) = answer.take() {
            let is_same = match line.strip_prefix("~ ") {
                Some(words) => words.split(' ').all(|word| answer.contains(word)),
                None => line == answer,
            };
            if !is_same {
                wrong.push(format!("{}:{number}: {line}\n  is now {answer}", path.display()));
                line = answer;
            }
        }
        writeln!(recorded, "{line}").expect("a string takes everything");
    }
    if std::env::var_os(RECORD).is_some() {
        fs::write(path, recorded).expect("the file can be written");
    } else {
        assert!(wrong.is_empty(), "node {}: {}", nth + 1, wrong.join("\n"));
    }
}

#[test]
fn a_new_cluster_answers_as_the_release_did() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = Cluster::start(dir.path());
    hold(&crate::file("0.1.0/answers.txt"), &cluster, 0);
    cluster.stop();
}
