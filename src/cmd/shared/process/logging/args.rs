//! The flags that choose what a node logs, and how.

use clap::ValueEnum;

/// The log targets under which the Raft logic traces each of its steps, in the notation of the MIT labs.
/// `--log-level debug` hides these traces, and `trace` shows them.
const TRACE_TOPICS: [&str; 9] =
    ["VOTE", "TERM", "LEAD", "REPL", "CMIT", "PERS", "SNAP", "CONF", "LOST"];

#[derive(Clone, Default, clap::Args)]
pub(crate) struct LogArgs {
    /// How a node writes its log to standard error [default: text].
    #[arg(long, value_name = "FORMAT", ignore_case = true)]
    pub(super) log_format: Option<Format>,
    /// How much a node logs. Without this flag, `RUST_LOG` decides [default: info].
    #[arg(long, value_name = "LEVEL", ignore_case = true)]
    log_level: Option<LogLevel>,
}

#[derive(Clone, Copy, Default, ValueEnum)]
pub(super) enum Format {
    /// One line of text per event.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

#[derive(Clone, Copy, ValueEnum)]
enum LogLevel {
    /// Problems that need an operator.
    Error,
    /// Also problems that may be temporary, such as an unreachable node.
    Warn,
    /// Also leaders, members, groups, snapshots and backups.
    Info,
    /// Also each connection, and each repetition of a problem.
    Debug,
    /// Also each step of Raft, in the notation of the labs.
    Trace,
}

impl LogArgs {
    /// The filter, in the syntax of `RUST_LOG`.
    pub(super) fn filter(&self) -> String {
        match self.log_level {
            None => {
                let given = std::env::var("RUST_LOG").ok().filter(|filter| !filter.is_empty());
                given.unwrap_or_else(|| "info".to_owned())
            }
            Some(LogLevel::Debug) => format!("debug,{}=info", TRACE_TOPICS.join("=info,")),
            Some(level) => name_of(&level),
        }
    }

    /// The same flags, for the command line of a node.
    pub(crate) fn to_flags(&self) -> Vec<String> {
        let format = self.log_format.map(|format| ["--log-format".to_owned(), name_of(&format)]);
        let level = self.log_level.map(|level| ["--log-level".to_owned(), name_of(&level)]);
        format.into_iter().chain(level).flatten().collect()
    }
}

fn name_of(value: &impl ValueEnum) -> String {
    value.to_possible_value().expect("no value is hidden").get_name().to_owned()
}
