//! Folders with input and scripts, and processes in them.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output};
use std::thread;
use std::time::{Duration, Instant};

use crate::program::mr;

/// The time-out of a wait, far above what any step takes on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

/// Writes a line `word TAB 1` for each word.
pub(crate) const MAP: &str = r#"exec awk '{ for (i = 1; i <= NF; i++) print $i "\t1" }'"#;
/// Adds up the numbers of each word.
pub(crate) const REDUCE: &str = r#"exec awk -F '\t' '
    $1 != word && NR > 1 { print word "\t" sum; sum = 0 }
    { word = $1; sum += $2 }
    END { print word "\t" sum }'"#;

/// A text of `lines` lines, each with one of seven words and the word `oar`.
pub(crate) fn seven_words(lines: usize) -> String {
    let lines = (0..lines).map(|nth| format!("word-{} oar\n", nth % 7));
    lines.collect::<Vec<_>>().concat()
}

/// A folder with a job's input and scripts.
pub(crate) struct Folder(tempfile::TempDir);

impl Folder {
    pub(crate) fn new() -> Self {
        let folder = Self(tempfile::tempdir().expect("a temporary folder"));
        folder.script("map.sh", MAP);
        folder.script("reduce.sh", REDUCE);
        folder
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path().join(name);
        fs::create_dir_all(path.parent().expect("it is in the folder")).expect("there is room");
        fs::write(&path, text).expect("there is room");
        path
    }

    pub(crate) fn script(&self, name: &str, text: &str) {
        let path = self.write(name, &format!("#!/bin/sh\n{text}\n"));
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("it is ours");
    }

    /// `oarlock mr` with these arguments, in this folder.
    pub(crate) fn command(&self, args: &[&str]) -> Command {
        mr(self.path(), args)
    }

    pub(crate) fn run(&self, args: &[&str]) -> Output {
        self.command(args).output().expect("the program starts")
    }

    /// Runs a job that succeeds, and returns its standard output and its standard error.
    #[track_caller]
    pub(crate) fn output_and_remarks(&self, args: &[&str]) -> (String, String) {
        let output = self.run(args);
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{args:?}: {errors}");
        (String::from_utf8(output.stdout).expect("text"), errors)
    }

    /// Runs a job that succeeds, and returns what it prints.
    #[track_caller]
    pub(crate) fn output(&self, args: &[&str]) -> String {
        self.output_and_remarks(args).0
    }

    /// Runs a job that succeeds, and returns its standard error.
    #[track_caller]
    pub(crate) fn remarks(&self, args: &[&str]) -> String {
        self.output_and_remarks(args).1
    }

    #[track_caller]
    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path().join(name)).expect(name)
    }

    /// The names in the folder, including hidden ones.
    pub(crate) fn names(&self) -> Vec<String> {
        let entries = fs::read_dir(self.path()).expect("it is there");
        let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
        let mut names: Vec<_> = entries.map(|entry| name(entry.expect("an entry"))).collect();
        names.sort();
        names
    }

    /// The output of a job in the folder `name`, all files together.
    pub(crate) fn parts(&self, name: &str) -> String {
        let entries = fs::read_dir(self.path().join(name)).expect("the output is there");
        let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
        paths.sort();
        paths.iter().map(|path| fs::read_to_string(path).expect("text")).collect()
    }
}

/// A process that is killed when the test ends.
pub(crate) struct Running(pub(crate) Child);

impl Running {
    pub(crate) fn start(command: &mut Command) -> Self {
        Self(command.spawn().expect("the program starts"))
    }

    pub(crate) fn kill(&mut self) {
        self.0.kill().expect("it is a child of this process");
        self.0.wait().expect("it is a child of this process");
    }

    #[track_caller]
    pub(crate) fn wait_for_success(mut self) {
        let status = wait_for("the end of a process", || self.0.try_wait().expect("a child"));
        assert!(status.success(), "{status}");
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Waits until `f` returns a value. `what` names the event in the message of a time-out.
#[track_caller]
pub(crate) fn wait_for<T>(what: &str, mut f: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = f() {
            return found;
        }
        assert!(began.elapsed() < LIMIT, "{what}: not in {LIMIT:?}");
        thread::sleep(Duration::from_millis(10));
    }
}
