//! Fuzzes the front end with arbitrary client input. All replies must be valid RESP, and the
//! resulting state must survive a snapshot and restore.
//!
//! The input is the byte stream from the client.

use oarlock_kvserver::Level;
use oarlock_kvserver::resp::{Flow, FrontEnd, RespOptions};

use crate::store::{SingleReplicaStore, SlowCommands};
use crate::test_data::{data_dialogues, release_dialogues};

pub(super) fn run(input: &[u8]) -> bool {
    let store = SingleReplicaStore::new(Level::HIGHEST, SlowCommands::Refused);
    let front = FrontEnd::new(store.clone(), RespOptions::default());
    let mut connection = front.connect().expect("there is room for one client");
    connection.feed(input);

    let mut replies = Vec::new();
    loop {
        let mut out = Vec::new();
        let flow = connection.advance(&mut out);
        replies.append(&mut out);
        if flow != Flow::More {
            break;
        }
    }

    assert!(is_resp(&replies), "the replies are not valid RESP: {}", replies.escape_ascii());
    store.replica.lock().check();
    !replies.is_empty()
}

/// Whether `rest` consists of whole replies.
fn is_resp(mut rest: &[u8]) -> bool {
    let mut missing_items = 0_usize;
    while !rest.is_empty() {
        let Some(items) = take_item(&mut rest) else { return false };
        missing_items = missing_items.saturating_sub(1) + items;
    }
    missing_items == 0
}

/// Consumes a value, or the header of an aggregate. Returns the number of items that must follow.
fn take_item(rest: &mut &[u8]) -> Option<usize> {
    let line = rest.split_off(..memchr::memchr2(b'\r', b'\n', rest)?)?;
    *rest = rest.strip_prefix(b"\r\n")?;
    let (kind, text) = line.split_first()?;
    let count = || str::from_utf8(text).ok()?.parse::<usize>().ok();

    match kind {
        b'$' | b'*' if text == b"-1" => Some(0),
        b'+' | b'-' | b':' | b',' | b'#' | b'(' | b'_' => Some(0),
        b'*' | b'~' | b'>' => count(),
        b'%' => count()?.checked_mul(2),
        b'$' | b'=' => {
            *rest = rest.get(count()?..)?.strip_prefix(b"\r\n")?;
            Some(0)
        }
        _ => None,
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let stream_of = |(nth, lines): (usize, Vec<String>)| {
        let lines = lines.join("\r\n");
        match nth % 4 {
            0 => format!("HELLO 3\r\n{lines}\r\n"),
            1 => format!("WATCH t1\r\nMULTI\r\n{lines}\r\nEXEC\r\n"),
            _ => format!("{lines}\r\n"),
        }
    };
    let dialogues = data_dialogues().into_iter().chain(release_dialogues());
    dialogues.enumerate().map(stream_of).map(String::into_bytes).collect()
}
