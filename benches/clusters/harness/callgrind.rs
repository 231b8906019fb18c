//! Counts the instructions of a server's threads with Valgrind's tool callgrind.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The functions whose instructions are left out of the count. Callgrind counts a memory copy in
/// proportion to its bytes, which says nothing about its duration.
const UNCOUNTED: [&str; 3] = ["memcpy", "memmove", "memset"];

/// The instructions of one thread.
pub(crate) struct Count {
    pub(crate) instructions: u64,
    /// The names of the functions that have run, one a line.
    pub(crate) functions: String,
}

/// The files of one server that runs under callgrind.
pub(crate) struct Callgrind(tempfile::TempDir);

impl Callgrind {
    pub(crate) fn is_installed() -> bool {
        Command::new("vgdb").arg("--help").output().is_ok()
    }

    pub(crate) fn new(parent: &Path) -> Self {
        Self(tempfile::tempdir_in(parent).expect("the folder for the counts can be created"))
    }

    /// The wrapper command that runs a server under callgrind. Instrumentation is off at first,
    /// because the server runs much faster without it.
    pub(crate) fn wrapper(&self) -> Vec<String> {
        let words = "valgrind --quiet --tool=callgrind --fair-sched=yes --separate-threads=yes \
                     --instr-atstart=no --compress-strings=no --compress-pos=no";
        let folder = self.0.path().display();
        let places = [format!("--callgrind-out-file={folder}/counts"), self.pipes_flag()];
        words.split(' ').map(str::to_owned).chain(places).collect()
    }

    fn pipes_flag(&self) -> String {
        format!("--vgdb-prefix={}/pipe", self.0.path().display())
    }

    /// Runs `load` twice, and counts the instructions of the second run. The first run is a
    /// warm-up, in which Valgrind translates the code.
    pub(crate) fn count(&self, load: impl Fn()) -> Vec<Count> {
        self.order("instrumentation on");
        load();
        self.order("zero");
        load();
        self.order("dump");
        self.order("instrumentation off");

        let take = |path: PathBuf| {
            let profile = fs::read_to_string(&path).expect("callgrind writes text");
            fs::remove_file(path).expect("the profile can be removed");
            count_in(&profile)
        };
        let files = fs::read_dir(self.0.path()).expect("the folder exists").flatten();
        let profiles =
            files.filter(|file| file.file_name().to_string_lossy().starts_with("counts."));
        profiles.map(|file| take(file.path())).collect()
    }

    fn order(&self, words: &str) {
        let output = Command::new("vgdb").arg(self.pipes_flag()).args(words.split(' ')).output();
        assert!(output.as_ref().is_ok_and(|it| it.status.success()), "`vgdb {words}`: {output:?}");
    }
}

/// Sums the instructions in a `profile` in callgrind's format. The line after a `calls=` line is
/// skipped: it has the cost of the called function, which is also listed under that function.
fn count_in(profile: &str) -> Count {
    let mut count = Count { instructions: 0, functions: String::new() };
    let mut is_counted = true;
    let mut lines = profile.lines();
    while let Some(line) = lines.next() {
        if let Some(function) = line.strip_prefix("fn=") {
            is_counted = !UNCOUNTED.iter().any(|name| function.contains(name));
            count.functions.extend([function, "\n"]);
        } else if line.starts_with("calls=") {
            lines.next();
        } else if is_counted && line.starts_with(|first: char| first.is_ascii_digit()) {
            let cost = line.split(' ').nth(1).and_then(|cost| cost.parse::<u64>().ok());
            count.instructions += cost.unwrap_or(0);
        }
    }
    count
}
