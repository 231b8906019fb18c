//! The commands and settings of a job, in the form in which they are sent to its workers.

use serde::{Deserialize, Serialize};

use super::keys::KeyFormat;

/// The commands of a job. Each is the path of a program, or anything that `/bin/sh` accepts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Commands {
    /// Reads the lines of the input.
    pub map: String,
    /// Reads the lines that `map` wrote, sorted. Without it, those lines are the output.
    pub reduce: Option<String>,
    /// The combiner: reads the sorted lines that `map` wrote in one task, and pre-aggregates them.
    pub combine: Option<String>,
    /// The files that the commands need, for workers on other machines.
    pub files: Vec<Attached>,
}

/// A file that is sent to the workers along with the commands.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Attached {
    /// Its path, relative to the folder in which the commands run.
    pub name: String,
    /// Its contents.
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
    /// Whether it gets the permission to be executed.
    pub is_executable: bool,
}

/// A job of commands, with the settings that Hadoop Streaming offers.
///
/// ```
/// use oarlock_mapreduce::job::{CommandProgram, Commands, Recipe, Streaming};
///
/// let mut job = Streaming::new(Commands { map: "cut -f1,3".into(), ..Commands::default() });
/// job.keys.sort_by = vec!["1,1".parse()?, "2,2nr".parse()?];
///
/// // The two arguments of `RunningJob::start` that say what the tasks do.
/// let program = CommandProgram::streaming(job.clone(), ".");
/// let recipe = Recipe::Streaming(job);
/// # Ok::<(), String>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Streaming {
    /// The commands.
    pub commands: Commands,
    /// How the lines of the map command are partitioned and sorted.
    pub keys: KeyFormat,
    /// Whether the job has no reduce phase. The map command's lines are then the job's output, in the order of the
    /// input instead of sorted. Internally they all go to the first reduce task, which only copies them.
    pub is_map_only: bool,
    /// Whether one process of the map command reads all files of a task, one after another.
    /// Otherwise each file gets its own process.
    pub shares_processes: bool,
    /// The header lines of input files that are split among several tasks, as pairs of a file's path and its header. A
    /// map process that starts in the middle of such a file is given the header first.
    pub headers: Vec<(Vec<u8>, Vec<u8>)>,
    /// The names and values of environment variables that the commands get on every machine.
    pub environment: Vec<(String, String)>,
    /// The other environment variables that the commands use, whose values are not sent. Each worker checks that it has
    /// the same values as the coordinator.
    pub variables: Vec<Variable>,
}

/// The name and a checksum of an environment variable that the job uses. The value is not sent to
/// workers, because it may be a secret.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Variable {
    /// Its name.
    pub name: String,
    /// A checksum of the value, too short to reveal it. `None` if the variable is unset or empty.
    pub(super) checksum: Option<u16>,
    /// Whether a command expands `$NAME` without assigning the variable itself.
    pub(super) is_required: bool,
}

impl Streaming {
    /// A job of `commands` with the default settings.
    pub fn new(commands: Commands) -> Self {
        Self { commands, ..Self::default() }
    }
}
