//! Runs the `oarlock` program under test, including the subcommands that query a node.

use std::ffi::{OsStr, OsString};
use std::net::SocketAddr;
use std::process::{Command, Output, Stdio};

use anyhow::{Context as _, ensure};
use serde_json::Value;

use crate::status::request_status;

/// How to run one build of `oarlock`.
#[derive(Clone, Debug)]
pub struct Program {
    /// The command line of the wrapper, if there is one, followed by the program's path.
    words: Vec<OsString>,
    variables: Vec<(String, String)>,
}

impl Program {
    /// The program at `path`.
    pub fn new(path: impl AsRef<OsStr>) -> Self {
        Self { words: vec![path.as_ref().to_owned()], variables: Vec::new() }
    }

    /// The same program, run by the command `wrapper`. An empty wrapper changes nothing.
    #[must_use]
    pub fn through<S: AsRef<OsStr>>(&self, wrapper: impl IntoIterator<Item = S>) -> Self {
        let wrapper = wrapper.into_iter().map(|word| word.as_ref().to_owned());
        Self { words: wrapper.chain(self.words.clone()).collect(), ..self.clone() }
    }

    /// The same program, with this environment variable.
    #[must_use]
    pub fn with_env(&self, name: &str, value: &str) -> Self {
        let mut program = self.clone();
        program.variables.push((name.to_owned(), value.to_owned()));
        program
    }

    /// The command that runs the program, with an empty standard input and no arguments yet.
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.words[0]);
        command.args(&self.words[1..]).envs(self.variables.clone()).stdin(Stdio::null());
        command
    }

    /// Runs the program to completion.
    pub fn run(&self, args: &[&str]) -> anyhow::Result<Output> {
        let mut command = self.command();
        command.args(args).output().with_context(|| format!("cannot start {command:?}"))
    }

    /// Runs the program to completion, and returns what it prints. Fails unless it exits with 0.
    pub fn run_ok(&self, args: &[&str]) -> anyhow::Result<String> {
        let Output { status, stdout, stderr } = self.run(args)?;
        let error = String::from_utf8_lossy(&stderr);
        ensure!(status.success(), "`{}` ends with {status}: {}", args.join(" "), error.trim_end());
        Ok(String::from_utf8(stdout)?)
    }

    /// Like [`run_ok`](Self::run_ok), for a subcommand that queries the node at the client address
    /// `node`.
    pub fn ask(&self, node: SocketAddr, args: &[&str]) -> anyhow::Result<String> {
        self.run_ok(&[args, &["--addr", &node.to_string()]].concat())
    }

    /// The output of `oarlock status --json` at `node`. This starts a process, so a polling loop should
    /// use [`status`](Self::status) unless it needs groups, levels or gateways.
    pub fn full_status(&self, node: SocketAddr) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.ask(node, &["status", "--json"])?)?)
    }

    /// Asks `node` for the cluster's members and their Raft state in group 1, the group that holds the membership. The
    /// result has the format of `oarlock status --json`.
    ///
    /// This normally sends the request directly, without starting a process. If TLS settings were given with
    /// [`with_env`](Self::with_env), it runs `oarlock status` instead, because only the program can interpret those
    /// settings.
    pub fn status(&self, node: SocketAddr) -> anyhow::Result<Value> {
        let uses_tls = self.variables.iter().any(|(name, _)| name.starts_with("OARLOCK_TLS"));
        if uses_tls { self.full_status(node) } else { request_status(node) }
    }
}
