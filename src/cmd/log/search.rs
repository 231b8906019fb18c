//! Prints the commands in a log that match a search, one per line.

use std::io::{self, Write};

use oarlock_backup::restore::Moment;
use oarlock_kvserver::sharding::LoggedRequest;
use oarlock_shards::GroupId;
use oarlock_shards::node::logged::visit_commands;
use serde::Serialize;

#[derive(Default, PartialEq, clap::Args)]
pub(super) struct Search {
    /// Print only the commands that contain this text, ignoring case: `flushall`, `del jobs`, or a
    /// key.
    #[arg(long, value_name = "TEXT")]
    pub(super) find: Option<String>,

    /// Print only the commands from this time on, such as 2027-01-04T13:20:00Z.
    #[arg(long, value_name = "TIME")]
    since: Option<Moment>,

    /// Print only the commands up to this time.
    #[arg(long, value_name = "TIME")]
    until: Option<Moment>,
}

/// One command of a client.
#[derive(Serialize)]
pub(super) struct Line {
    pub(super) time: Option<String>,
    user: Option<String>,
    db: u8,
    pub(super) command: String,
    /// Whether the `--find` text matched at the start of the command, where its name is. If not, any match was inside a
    /// key, a value or a script.
    #[serde(skip)]
    pub(super) is_named: bool,
}

impl Search {
    pub(super) fn is_reversed(&self) -> bool {
        self.until.is_some() && self.since > self.until
    }

    /// The commands of `request` that match. A request without a timestamp matches any time range.
    pub(super) fn lines(&self, request: &LoggedRequest<'_>) -> Vec<Line> {
        let time = request.wall_micros.map(Moment);
        let mut lines = Vec::new();
        if time.is_some() && (time < self.since || time > self.until.or(time)) {
            return lines;
        }
        visit_commands(request, |command, user| {
            if self.find.as_ref().is_none_or(|text| command.contains(text)) {
                let user = user.map(|name| name.escape_ascii().to_string());
                lines.push(Line {
                    time: time.map(|it| it.to_string()),
                    user,
                    db: command.db,
                    command: command.to_string(),
                    is_named: self.find.as_ref().is_some_and(|text| command.begins_with(text)),
                });
            }
        });
        lines
    }
}

impl Line {
    pub(super) fn text(&self) -> String {
        let [time, user] = [&self.time, &self.user].map(|it| it.as_deref().unwrap_or("-"));
        format!("{time}  {user}  db {}  {}", self.db, self.command)
    }

    /// Writes the line, with the index of its log entry. `group` is `None` if there is only one group.
    pub(super) fn write(
        &self,
        out: &mut impl Write,
        (group, index): (Option<GroupId>, u64),
        as_json: bool,
    ) -> io::Result<()> {
        if !as_json {
            return writeln!(out, "{}  {}", name_of_entry(group, index), self.text());
        }
        let mut json = serde_json::to_value(self)?;
        json["group"] = group.map_or(1, |group| group.0).into();
        json["index"] = index.into();
        writeln!(out, "{json}")
    }
}

/// Formats a log position as `oarlock restore --until` accepts it.
pub(super) fn name_of_entry(group: Option<GroupId>, index: u64) -> String {
    group.map_or_else(|| index.to_string(), |group| format!("{}:{index}", group.0))
}
