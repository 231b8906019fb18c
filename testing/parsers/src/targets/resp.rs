//! Fuzzes the RESP parser. It must return the same commands however its input is split.
//!
//! The input is one byte that selects the limits, one byte that sets the length of the pieces, and
//! the stream.

use oarlock_kvserver::resp::{Arguments, ParseLimits, Parser, ProtocolError};

use crate::input::{choose, joined, resp_array};
use crate::test_data::{data_dialogues, words_of};

/// The parser limits from which the input chooses. The last set is so low that even a short input can exceed each limit
/// in it.
const LIMITS: [ParseLimits; 3] = [
    ParseLimits::NORMAL,
    ParseLimits::UNAUTHENTICATED,
    ParseLimits { words_max: 5, word_bytes_max: 8, command_bytes_max: 48 },
];

#[derive(Debug, PartialEq)]
struct Parsed {
    commands: Vec<Arguments>,
    error: Option<ProtocolError>,
}

pub(super) fn run(input: &[u8]) -> bool {
    let [limits, piece_len, stream @ ..] = input else { return false };
    let limits = *choose(&LIMITS, *limits);

    let whole = parse(limits, [stream]);
    assert_eq!(parse(limits, stream.chunks(usize::from(*piece_len) + 1)), whole);

    let arrays: Vec<Vec<u8>> = whole.commands.iter().map(|words| resp_array(words)).collect();
    let again = parse(ParseLimits::NORMAL, arrays.iter().map(Vec::as_slice));
    assert_eq!(again.commands, whole.commands);
    whole.error.is_none() && !whole.commands.is_empty()
}

fn parse<'a>(limits: ParseLimits, pieces: impl IntoIterator<Item = &'a [u8]>) -> Parsed {
    let mut parser = Parser::new(limits);
    let mut commands = Vec::new();
    for piece in pieces {
        parser.feed(piece);
        loop {
            match parser.next_command() {
                Ok(Some(words)) => commands.push(words),
                Ok(None) => break,
                Err(error) => return Parsed { commands, error: Some(error) },
            }
        }
    }
    Parsed { commands, error: None }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let last_lines = data_dialogues().into_iter().filter_map(|mut lines| lines.pop());
    let in_both_forms = |(nth, line): (usize, String)| {
        let stream = [resp_array(&words_of(&line)), format!("{line}\r\n").into_bytes()].concat();
        joined(&[0, nth as u8], &[stream])
    };
    last_lines.enumerate().map(in_both_forms).collect()
}
