//! Collects the events of a run. RPC messages are stored in encoded form, and are decoded only when
//! a `Record` is built. Most runs pass, and never need a `Record`.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use crate::record::{Event, Kind};

/// Messages up to this size are always kept.
const SMALL_BYTES: usize = 1 << 10;
/// Larger messages are kept until they add up to this size.
const LARGE_BYTES_MAX: usize = 64 << 20;
/// An array in a message is cut after this many items.
const ITEMS_MAX: usize = 16;
/// A text in a message is cut after this many characters.
const CHARACTERS_MAX: usize = 200;

/// An encoded message, with the function that decodes it for the record.
#[derive(Clone)]
pub(crate) struct Message {
    pub(crate) bytes: Arc<Vec<u8>>,
    pub(crate) to_json: fn(&[u8]) -> Value,
}

/// The events so far.
#[derive(Default)]
pub(crate) struct Recorder {
    events: Vec<(Event, Option<Message>)>,
    large_bytes: usize,
    /// While this is set, new events are discarded.
    pub(super) is_paused: bool,
}

impl Recorder {
    /// Adds an event. For a call or a reply, `message` is the encoded payload, which is later
    /// decoded into the event's field `args` or `reply`.
    pub(super) fn push(&mut self, time: Duration, kind: Kind, message: Option<&Message>) {
        if self.is_paused {
            return;
        }
        let message = message.filter(|message| self.has_room_for(message.bytes.len()));
        self.events.push((Event { t: time.as_micros() as u64, kind }, message.cloned()));
    }

    fn has_room_for(&mut self, bytes: usize) -> bool {
        if bytes <= SMALL_BYTES {
            return true;
        }
        self.large_bytes += bytes;
        self.large_bytes <= LARGE_BYTES_MAX
    }

    /// The events, with their messages decoded.
    pub(crate) fn into_events(self) -> Vec<Event> {
        let decode = |(mut event, message): (Event, Option<Message>)| {
            if let Kind::Call { args: json, .. } | Kind::Reply { reply: json, .. } = &mut event.kind
                && let Some(message) = message
            {
                *json = (message.to_json)(&message.bytes);
                shorten(json);
            }
            event
        };
        self.events.into_iter().map(decode).collect()
    }
}

fn shorten(value: &mut Value) {
    match value {
        Value::Array(items) => {
            if items.len() > ITEMS_MAX {
                let more = items.len() - ITEMS_MAX;
                items.truncate(ITEMS_MAX);
                items.push(format!("… {more} more").into());
                items.shrink_to_fit();
            }
            items.iter_mut().for_each(shorten);
        }
        Value::Object(fields) => fields.values_mut().for_each(shorten),
        Value::String(text) => {
            if let Some((end, _)) = text.char_indices().nth(CHARACTERS_MAX) {
                *text = format!("{}…", &text[..end]);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
