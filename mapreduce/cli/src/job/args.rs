//! The options that `mr run` and `mr index` share.

use std::path::PathBuf;

use oarlock_cli::address::check_address;

#[derive(Clone, clap::Args)]
pub(crate) struct JobArgs {
    /// The input. A folder stands for its files, and `-` for standard input. Files that are
    /// compressed with gzip, zstd, bzip2 or xz are decompressed.
    #[arg(required = true, value_name = "FILE")]
    pub(super) files: Vec<PathBuf>,
    /// Write the output into this folder, which appears once it is complete. A job that was stopped
    /// or has failed then resumes when it is run again. By default the output goes to standard
    /// output.
    #[arg(long, short, value_name = "DIR")]
    pub(super) output: Option<PathBuf>,
    /// Replace the output of an earlier job.
    #[arg(long, requires = "output")]
    pub(super) force: bool,
    /// How much text a map task gets, in whole lines; compressed files are not cut. A command that
    /// takes long for each line needs small tasks: 1 makes a task of each line, up to about 10,000
    /// tasks [default: 1 to 16 MiB].
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) task_bytes: Option<u64>,
    /// How many tasks run at the same time on this machine [default: the number of processor cores].
    #[arg(long, value_name = "N")]
    pub(super) workers: Option<usize>,
    /// Once a task has run for this many seconds, and twice as long as the other tasks took, an idle
    /// worker starts it too. The first result counts.
    #[arg(long, value_name = "S", default_value_t = 10)]
    pub(super) deadline: u32,
    /// Write a web page that shows which worker ran which task, and when.
    #[arg(long, value_name = "FILE")]
    pub(super) timeline: Option<PathBuf>,
    /// Let workers on other machines join at this address, with `oarlock mr worker --join HOST:PORT`.
    #[arg(long, value_name = "HOST:PORT", value_parser = check_address)]
    pub(super) listen: Option<String>,
    /// Another machine that runs the same command with its own --listen. With two peers, the job
    /// survives the loss of any of the three machines. The last leader has the output.
    #[arg(long = "peer", value_name = "HOST:PORT", value_parser = check_address)]
    #[arg(requires_all = ["listen", "output"])]
    pub(super) peers: Vec<String>,
    /// A file whose first line is a secret: 64 hexadecimal digits, as `openssl rand -hex 32` writes
    /// them. Workers need the same secret, and all messages are encrypted.
    #[arg(long, value_name = "FILE", requires = "listen")]
    pub(super) secret_file: Option<PathBuf>,
}

impl JobArgs {
    /// Whether workers on other machines may join.
    pub(crate) fn accepts_remote_workers(&self) -> bool {
        self.listen.is_some()
    }

    /// Whether this machine runs tasks.
    pub(crate) fn has_local_workers(&self) -> bool {
        self.workers != Some(0)
    }

    /// Whether the job has several coordinators.
    pub(crate) fn has_peers(&self) -> bool {
        !self.peers.is_empty()
    }
}
