//! Shell commands as map and reduce tasks, in the manner of Hadoop Streaming: a command reads lines
//! on standard input, and writes `key TAB value` lines to standard output.
//!
//! | module | job |
//! |---|---|
//! | `definition` | the commands and settings of a job, as they travel to workers |
//! | `program` | runs the commands of each task, and turns their lines into records |
//! | `feed` | writes the input of a map process |
//! | `keys` | the key of a line, its reduce task and its place in the sort order |
//! | `launch` | runs one command, and ends it with the job |
//! | `stderr`, `verdict` | reads counters and exit codes, and decides whether a command failed |
//! | `blame` | finds the input line at which a command fails |
//! | `shell` | parses a command into pipelines and words |
//! | `check` | finds commands that cannot run, before the job begins |
//! | `files` | finds the files that commands use |
//! | `expansions` | finds the values of the variables and patterns in a command |
//! | `variables` | tells whether a worker has the job's values of those variables |
//! | `linewise` | recognises map commands that treat each line by itself |

mod blame;
mod check;
mod definition;
mod expansions;
mod feed;
mod files;
mod keys;
mod launch;
mod linewise;
mod program;
mod shell;
mod stderr;
mod variables;
mod verdict;

pub use definition::{Attached, Commands, Streaming, Variable};
pub use expansions::surroundings_of;
pub use files::files_used_by;
pub use keys::{FieldRange, KeyFormat};
pub use program::CommandProgram;
