//! One event of the log, and its line as text or as JSON.

use std::fmt::Write as _;
use std::time::SystemTime;

use log::Level;
use oarlock_sync::display::Utc;

use super::args::Format;

/// The place in the source that has logged an event.
pub(super) type Site = (&'static str, u32);

#[derive(Clone, Debug)]
pub(super) struct Event {
    pub(super) time: SystemTime,
    pub(super) level: Level,
    pub(super) site: Site,
    /// The log's target: a topic such as `NETW`, or a module.
    pub(super) topic: String,
    pub(super) group: Option<u64>,
    pub(super) message: String,
    /// The number of earlier, similar events that the rate limit suppressed, and that this event stands for. Events are
    /// similar if they have the same source location and Raft group.
    pub(super) repeats: u64,
}

impl Event {
    /// An event of this thread, now.
    pub(super) fn new(level: Level, message: String) -> Self {
        let time = SystemTime::now();
        let group = oarlock_sync::log_scope::group();
        Self { time, level, site: ("", 0), topic: String::new(), group, message, repeats: 0 }
    }

    /// Formats the event as a line, including the line break. The text format names the group only if `has_groups` is
    /// set.
    pub(super) fn line(&self, format: Format, node: Option<u64>, has_groups: bool) -> String {
        match format {
            Format::Text => self.text(node, has_groups),
            Format::Json => self.json(node),
        }
    }

    fn text(&self, node: Option<u64>, has_groups: bool) -> String {
        let node = node.map(|node| format!("node {node}"));
        let group = self.group.filter(|_| has_groups).map(|group| format!("group {group}"));
        let subject = node.into_iter().chain(group).collect::<Vec<_>>().join(", ");

        let mut line = format!("{:.3} {:5} ", Utc(self.time), self.level);
        if !subject.is_empty() {
            _ = write!(line, "[{subject}] ");
        }
        if self.level > Level::Info {
            _ = write!(line, "{} ", self.topic);
        }
        line += &self.message;
        if self.repeats > 0 {
            _ = write!(line, " (and {} more like it)", self.repeats);
        }
        line + "\n"
    }

    fn json(&self, node: Option<u64>) -> String {
        let time = Utc(self.time);
        let level = self.level.as_str().to_lowercase();
        let mut line = format!(r#"{{"time":"{time:.3}","level":"{level}""#);

        let repeats = Some(self.repeats).filter(|count| *count > 0);
        for (name, number) in [("node", node), ("group", self.group), ("repeats", repeats)] {
            if let Some(number) = number {
                _ = write!(line, r#","{name}":{number}"#);
            }
        }
        if self.level > Level::Info {
            _ = write!(line, r#","topic":{}"#, serde_json::Value::from(self.topic.as_str()));
        }
        _ = writeln!(line, r#","message":{}}}"#, serde_json::Value::from(self.message.as_str()));
        line
    }
}
