//! Decides whether a command has failed.
//!
//! A shell reports only the exit code of a pipeline's last stage. `./broken.py | sort` would therefore succeed even if
//! the script crashed halfway through its input. To detect that, each earlier stage is wrapped in a subshell that
//! reports the stage's exit code on standard error.
//!
//! `set -o pipefail` is not an alternative: not every `/bin/sh` supports it, and it cannot tell a crash from a `grep`
//! that found no match.

use std::path::Path;
use std::process::ExitStatus;

use super::shell::{Script, Stage};
use super::stderr::{STAGE_MARK, Stderr};

/// The file descriptor to which the wrapped pipeline stages report their exit codes. It is a duplicate of the original
/// standard error, so the reports do not end up in the output when a command uses `2>&1`.
const REPORT_FD: u8 = 7;

/// The programs whose exit code 1 only says that no line matched.
const GREPS: [&str; 9] =
    ["grep", "egrep", "fgrep", "zgrep", "bzgrep", "xzgrep", "pcregrep", "pcre2grep", "rg"];

/// The exit code of `grep` if no line matched, and of most scripts after an uncaught exception.
const CODE_ONE: i32 = 1;
/// The shell's code for a process that SIGPIPE has killed.
const CODE_SIGPIPE: i32 = 141;
/// Python's code if it cannot flush its output at exit.
const CODE_PYTHON_FLUSH: i32 = 120;
/// The code of `xargs` if a program that it ran, perhaps `grep`, did not end with 0.
const CODE_XARGS: i32 = 123;
/// The shell's code for a program that it cannot find.
const CODE_NOT_FOUND: i32 = 127;

/// A command that has failed.
pub(super) struct CommandFailure {
    /// How it failed, such as "exit status: 3".
    pub(super) status: String,
    /// The end of its messages on standard error.
    pub(super) messages: String,
    /// A likely cause, and how to fix it.
    pub(super) hint: Option<&'static str>,
}

/// Decides whether a run of one command has failed.
#[derive(Default)]
pub(super) struct ExitChecker {
    /// The pipeline stages whose exit codes are reported, which are all stages that write into a pipe. A report
    /// identifies its stage by the index in this list.
    watched: Vec<WatchedStage>,
    /// Whether the command's own exit code is always that of a `grep`.
    ends_with_grep: bool,
}

struct WatchedStage {
    text: String,
    /// The file name of the stage's program; empty if it is not known.
    program: String,
}

impl ExitChecker {
    /// Returns the checker for the shell command `text`, and the instrumented command that the
    /// shell must run instead of `text`.
    pub(super) fn for_shell_command(text: &str) -> (Self, String) {
        let Some(script) = Script::parse(text) else { return (Self::default(), text.to_owned()) };

        let mut watched = Vec::new();
        let mut insertions = Vec::new();
        for pipeline in &script.pipelines {
            for stage in &pipeline.stages[..pipeline.stages.len() - 1] {
                // Run the stage in a second, inner subshell. Otherwise a stage that calls `exec` would replace the
                // shell that has the trap, and its exit code would not be reported.
                let report = format!("echo {STAGE_MARK} {} $? >&{REPORT_FD}", watched.len());
                insertions.push((stage.span.start, format!(" ( trap '{report}' EXIT; ( ")));
                insertions.push((stage.span.end, " ) ) ".to_owned()));

                let text = text[stage.span.clone()].to_owned();
                watched.push(WatchedStage { text, program: program_of(stage).to_owned() });
            }
        }

        let mut wrapped = text.to_owned();
        insertions.sort_by_key(|(offset, _)| *offset);
        for (offset, insertion) in insertions.iter().rev() {
            wrapped.insert_str(*offset, insertion);
        }
        if !watched.is_empty() {
            wrapped.insert_str(0, &format!("exec {REPORT_FD}>&2; "));
        }

        let ends_with_grep = match script.top_level().collect::<Vec<_>>()[..] {
            [only] if !only.is_negated => {
                only.stages.last().is_some_and(|last| GREPS.contains(&program_of(last)))
            }
            _ => false,
        };
        (Self { watched, ends_with_grep }, wrapped)
    }

    /// Judges one run, from the exit status of the whole command and from its standard error.
    pub(super) fn check(&self, status: ExitStatus, stderr: &Stderr) -> Result<(), CommandFailure> {
        let found_no_match = self.ends_with_grep && status.code() == Some(CODE_ONE);
        let (status, code) = if status.success() || found_no_match {
            let Some((stage, code)) = self.failed_stage(stderr) else { return Ok(()) };
            (format!("exit status: {code} of its stage `{}`", stage.text), Some(code))
        } else {
            (status.to_string(), status.code())
        };

        let messages = stderr.messages.clone();
        let hint = match code {
            Some(CODE_ONE) if messages.is_empty() => Some(
                "`grep` ends with 1 when no line matches; if that is the cause, write `grep … || \
                 [ $? = 1 ]`",
            ),
            Some(CODE_NOT_FOUND) if messages.contains('\r') || messages.contains("\\r'") => Some(
                "the script seems to have Windows line ends (CRLF); `sed -i 's/\\r$//' SCRIPT` \
                 removes them",
            ),
            _ => None,
        };
        Err(CommandFailure { status, messages, hint })
    }

    /// Returns the last watched stage that seems to have really failed, with its exit code. Harmless non-zero codes,
    /// such as that of a `grep` without a match, are ignored.
    fn failed_stage(&self, stderr: &Stderr) -> Option<(&WatchedStage, i32)> {
        let is_quiet = stderr.messages.is_empty();
        let is_harmless = |stage: &WatchedStage, code| match code {
            CODE_SIGPIPE => true,
            // Exit code 1 is harmless if it comes from `grep`, or if there is no message. A script that dies of an
            // exception also exits with 1, but it prints a message.
            CODE_ONE => is_quiet || GREPS.contains(&stage.program.as_str()),
            CODE_XARGS => is_quiet && stage.program == "xargs",
            _ => false,
        };

        let mut codes = stderr.stage_codes.clone();
        codes.sort_unstable();
        let stages =
            codes.iter().filter_map(|&(index, code)| Some((self.watched.get(index)?, code)));
        let suspects: Vec<_> = stages.filter(|&(stage, code)| !is_harmless(stage, code)).collect();

        // Python and Node ignore SIGPIPE. When a later stage such as `head` stops reading, they exit with an exception
        // that mentions the broken pipe. That is not a failure.
        let names_broken_pipe =
            |line: &&str| line.contains("Broken pipe") || line.contains("EPIPE");
        let broken_pipes = stderr.messages.lines().filter(names_broken_pipe).count();
        let are_broken_pipes = suspects.len() <= broken_pipes
            && suspects.iter().all(|(_, code)| [CODE_ONE, CODE_PYTHON_FLUSH].contains(code));

        suspects.last().copied().filter(|_| !are_broken_pipes)
    }
}

/// The file name of the program that `stage` starts; empty if it is not known.
fn program_of(stage: &Stage) -> &str {
    let name = stage.literal(0).and_then(|program| Path::new(program).file_name()?.to_str());
    name.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Runs `text` in the shell. Returns its output, or how it failed.
    fn run(text: &str) -> Result<String, String> {
        let (exit_checker, wrapped) = ExitChecker::for_shell_command(text);
        let output = Command::new("/bin/sh").args(["-c", &wrapped]).output().unwrap();
        let stderr = Stderr::read(&*output.stderr).unwrap();
        exit_checker.check(output.status, &stderr).map_err(|failure| failure.status)?;
        Ok(String::from_utf8(output.stdout).unwrap())
    }

    #[test]
    fn a_stage_that_fails_is_named_wherever_its_pipeline_is() {
        for (text, expected) in [
            ("exit 3|cat", "3 of its stage `exit 3`"),
            ("echo a | exec false 1 | (exit 2) | cat", "2 of its stage `(exit 2)`"),
            ("./missing | grep a", "127 of its stage `./missing`"),
            ("set -e; for x in 1; do exit 4 | cat; done 2>&1; true", "4 of its stage `exit 4`"),
            ("sh -c 'kill -9 $$' | cat", "137 of its stage"),
            ("sh -c 'echo Traceback >&2; exit 1' | cat", "1 of its stage"),
            ("false && grep a", "exit status: 1"),
            ("! echo a | grep a", "exit status: 1"),
        ] {
            let status = run(text).expect_err(text);
            assert!(status.contains(expected), "{text}: {status}");
        }
    }

    #[test]
    fn grep_without_a_match_and_a_broken_pipe_are_not_failures() {
        for (text, expected) in [
            ("echo a | grep b", ""),
            ("echo note >&2; echo a | grep b | wc -l", "0\n"),
            ("echo a | sh -c 'grep b' | cat", ""),
            ("yes | head -1", "y\n"),
            ("sh -c 'echo Broken pipe >&2; exit 120' | true", ""),
            ("{ (exit 3) || true; } | cat", ""),
            ("{ echo a | cat; } 2>&1", "a\n"),
            ("! cat <<E | grep b # comment\na\nE", ""),
        ] {
            assert_eq!(run(text).as_deref(), Ok(expected), "{text}");
        }
    }
}
