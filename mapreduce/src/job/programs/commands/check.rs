//! Finds commands that cannot run, before any task has run.
//!
//! A command is rejected only if it is certain to fail. For that reason, only the programs in its first pipeline are
//! looked up. A later pipeline might run after a `cd`, or never run at all.

use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use super::definition::Commands;
use super::files::is_script_name;
use super::shell::{Script, Stage};
use crate::job::programs::program::Failure;

/// The kernel reads this many bytes of a program to find its `#!` line.
const SHEBANG_BYTES_MAX: u64 = 256;

/// The programs whose first argument is a script. A version number may follow the name.
const INTERPRETERS: [&str; 10] =
    ["python", "pypy", "sh", "bash", "perl", "ruby", "node", "php", "Rscript", "lua"];

impl Commands {
    /// Checks that the commands can start in `folder`: their syntax, and that their programs and
    /// scripts exist and can be executed.
    ///
    /// `runs_here` is `false` if only other machines will run the commands. Programs that might be installed only on
    /// those machines are then not checked.
    pub fn check(&self, folder: &Path, runs_here: bool) -> Result<(), Failure> {
        let checker = Checker { folder, runs_here };
        let commands = [
            ("map", Some(&self.map)),
            ("combine", self.combine.as_ref()),
            ("reduce", self.reduce.as_ref()),
        ];
        for (role, text) in commands {
            let Some(text) = text else { continue };
            checker.check(text).map_err(|cause| {
                Failure(format!("the {role} command `{text}` cannot run: {cause}"))
            })?;
        }
        Ok(())
    }
}

struct Checker<'a> {
    folder: &'a Path,
    runs_here: bool,
}

impl Checker<'_> {
    fn check(&self, text: &str) -> Result<(), String> {
        if text.trim().is_empty() {
            return Err("it is empty; a variable in it may not be set".to_owned());
        }
        let path = self.folder.join(text);
        if path.is_file() {
            return self.check_file(&path, Started::Directly);
        }
        self.run_shell(&["-n", "-c", text])?;

        let Some(script) = Script::parse(text) else { return Ok(()) };
        let first = script.top_level().next().filter(|pipeline| !pipeline.has_fallback);
        first.iter().flat_map(|first| &first.stages).try_for_each(|stage| self.check_stage(stage))
    }

    fn check_stage(&self, stage: &Stage) -> Result<(), String> {
        let Some(program) = stage.literal(0) else { return Ok(()) };
        let path = self.folder.join(program);

        if program.contains('/') {
            self.check_exists(program)?;
            if path.exists() {
                let checked = self.check_file(&path, Started::ByShell);
                checked.map_err(|cause| format!("{program}: {cause}"))?;
            }
        } else if self.runs_here && !stage.sets_path {
            let lookup = self.run_shell(&["-c", r#"command -v -- "$1""#, "sh", program]);
            if lookup.is_err() {
                let hint =
                    if path.is_file() { format!("; write ./{program}") } else { String::new() };
                return Err(format!("{program} is not found in PATH{hint}"));
            }
        }

        match stage.literal(1) {
            Some(script) if is_interpreter(program) && is_script_name(script) => {
                self.check_exists(script)
            }
            _ => Ok(()),
        }
    }

    fn check_exists(&self, name: &str) -> Result<(), String> {
        let may_be_elsewhere = !self.runs_here && Path::new(name).is_absolute();
        if may_be_elsewhere || self.folder.join(name).exists() {
            return Ok(());
        }
        Err(format!("{name} is not found"))
    }

    fn check_file(&self, path: &Path, started: Started) -> Result<(), String> {
        let interpreter = interpreter_of(path, started)?;
        interpreter.filter(|_| self.runs_here).map_or(Ok(()), |path| check_interpreter(&path))
    }

    /// Runs the shell with `args`. If it fails, returns its error output.
    fn run_shell(&self, args: &[&str]) -> Result<(), String> {
        let mut shell = Command::new("/bin/sh");
        shell.args(args).current_dir(self.folder).stdin(Stdio::null());
        match shell.output() {
            Ok(output) if !output.status.success() => {
                Err(String::from_utf8_lossy(&output.stderr).trim_end().to_owned())
            }
            // If the shell cannot start, the command may still be valid. The task will report that
            // error.
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

/// How a program file is started. Only the shell can run a script that has no `#!` line.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Started {
    Directly,
    ByShell,
}

/// Returns the reason why the system cannot execute the file at `path`, if one is found.
pub(super) fn check_program_file(path: &Path) -> Result<(), String> {
    interpreter_of(path, Started::Directly)?.map_or(Ok(()), |path| check_interpreter(&path))
}

/// Returns the interpreter named by the `#!` line of the program at `path`, or `None` if it has no such line. Fails if
/// the file cannot be executed, whether or not the interpreter exists.
fn interpreter_of(path: &Path, started: Started) -> Result<Option<String>, String> {
    let metadata = path.metadata().map_err(|error| error.to_string())?;
    if metadata.is_dir() {
        return Err("it is a folder".to_owned());
    }
    if metadata.permissions().mode() & 0o111 == 0 {
        return Err("it is not executable; `chmod +x` makes it a program".to_owned());
    }

    // A program that cannot be read may still be executable.
    let mut start = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(SHEBANG_BYTES_MAX).read_to_end(&mut start));
    if read.is_err() || start.contains(&0) {
        return Ok(None);
    }

    let start = String::from_utf8_lossy(&start);
    let first_line = start.split('\n').next().unwrap_or_default();
    if first_line.starts_with("\u{feff}#!") {
        return Err("a byte-order mark stands before its `#!`; save it as UTF-8 without BOM".into());
    }
    let Some(shebang) = first_line.strip_prefix("#!") else {
        let cause = "its first line does not name an interpreter, as `#!/bin/sh` or \
                     `#!/usr/bin/env python3` does";
        return if started == Started::ByShell { Ok(None) } else { Err(cause.to_owned()) };
    };

    // A carriage return at the end of the `#!` line breaks most scripts, because it becomes part of the interpreter's
    // name or last option. Perl is the exception: it accepts one after its options.
    let is_perl_with_options = shebang.contains("perl -");
    if shebang.ends_with('\r') && !is_perl_with_options {
        return Err(
            "it has Windows line ends (CRLF), so its `#!` line ends in a carriage return; \
                    `sed -i 's/\\r$//' SCRIPT` removes them"
                .to_owned(),
        );
    }
    Ok(shebang.split_whitespace().next().map(str::to_owned))
}

fn check_interpreter(interpreter: &str) -> Result<(), String> {
    let path = Path::new(interpreter);
    if path.is_absolute() && !path.exists() {
        return Err(format!(
            "its `#!` line names the interpreter {interpreter}, which is not found"
        ));
    }
    Ok(())
}

fn is_interpreter(program: &str) -> bool {
    let name = program.rsplit('/').next().unwrap_or(program);
    INTERPRETERS.contains(&name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.'))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Checks `reduce` in a folder with valid and invalid scripts.
    fn check(reduce: &str, runs_here: bool) -> Result<(), Failure> {
        let folder = tempfile::tempdir().unwrap();
        for (name, text, mode) in [
            ("good.sh", "#!/bin/sh\ncat\n", 0o755),
            ("plain.sh", "#!/bin/sh\ncat\n", 0o644),
            ("crlf.py", "#!/usr/bin/env python3\r\n", 0o755),
            ("bom.sh", "\u{feff}#!/bin/sh\n", 0o755),
            ("bare.sh", "cat\n", 0o755),
            ("far.py", "#!/nowhere/python\n", 0o755),
        ] {
            let path = folder.path().join(name);
            fs::write(&path, text).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        }
        let reduce = Some(reduce.to_owned());
        Commands { map: "cat".to_owned(), reduce, ..Commands::default() }
            .check(folder.path(), runs_here)
    }

    #[test]
    fn a_command_that_cannot_run_is_refused_with_its_cause() {
        for (text, cause) in [
            ("./god.sh", "./god.sh is not found"),
            ("sort | uniqq -c", "uniqq is not found in PATH"),
            ("good.sh -x", "write ./good.sh"),
            ("sh god.sh", "god.sh is not found"),
            ("awk '{ print", "yntax"),
            ("./plain.sh", "chmod +x"),
            ("./crlf.py | cat", "Windows line ends"),
            ("./bom.sh", "byte-order mark"),
            ("./bare.sh", "#!/bin/sh"),
            ("./far.py", "/nowhere/python"),
        ] {
            let Failure(message) = check(text, true).expect_err(text);
            assert!(message.contains(cause) && message.contains("reduce"), "{message}");
        }
    }

    #[test]
    fn a_command_that_may_run_is_accepted() {
        for text in [
            "good.sh",
            "LC_ALL=C sort | ./bare.sh",
            "sh plain.sh",
            "cd sub && ./elsewhere.sh",
            "uniqq || cat",
            "PATH=. good.sh",
            "f() { cat; }; f",
            "$TOOL -x",
        ] {
            assert_eq!(check(text, true), Ok(()), "{text}");
        }
        for text in ["uniqq", "/nowhere/tool", "./far.py"] {
            assert_eq!(check(text, false), Ok(()), "{text} may be installed on the workers");
        }
    }
}
