//! Three nodes with a bucket, and the tools that the tests run against them.

use std::process::Output;
use std::time::SystemTime;

use oarlock_sync::display::Utc;
use redis::Commands as _;
use serde_json::Value;

use super::servers::{ADDRESS, Kind, Server};
use crate::support::processes::{Nodes, Start, oarlock, run, run_ok, wait_for};

/// Three nodes with a bucket.
pub(super) struct Site {
    pub(super) nodes: Nodes,
    pub(super) server: Server,
}

impl Site {
    /// Returns once the bucket has the first backup.
    pub(super) fn start(kind: Kind, flags: &str) -> Self {
        let site = Self::start_with(Server::start(kind), flags);
        site.wait_for_log("made the backup");
        site
    }

    pub(super) fn start_with(server: Server, flags: &str) -> Self {
        let mut args = server.flags();
        args.extend(
            ["--backup-dir", ADDRESS].into_iter().chain(flags.split(' ')).map(str::to_owned),
        );
        let nodes =
            Nodes::start_in(tempfile::tempdir().unwrap(), Start { args, ..Start::default() });
        nodes.wait_for_bootstrap();
        Self { nodes, server }
    }

    pub(super) fn wait_for_log(&self, words: &str) {
        wait_for(words, || (1..=3).find(|id| self.nodes.log(*id).text().contains(words)));
    }

    pub(super) fn tool(&self, words: &[&str]) -> Output {
        oarlock(words).args(self.server.flags()).output().unwrap()
    }

    /// The arguments of a command that restores from the bucket into the directory and the
    /// addresses of the new node `id`.
    pub(super) fn restore_args(&self, id: usize) -> Vec<String> {
        let Self { nodes, server } = self;
        let flags = [
            format!("--id={id}"),
            format!("--dir={}", nodes.dir_of(id).display()),
            format!("--peer-addr={}", nodes.peer_addr(id)),
            format!("--client-addr={}", nodes.client_addr(id)),
        ];
        [vec!["restore".to_owned(), ADDRESS.to_owned()], flags.into(), server.flags()].concat()
    }

    /// Restores into a new directory, and returns it with the number of keys. If the restore fails, returns the
    /// command's whole output.
    pub(super) fn restore(&mut self, flags: &[&str]) -> Result<(usize, usize), String> {
        let id = self.nodes.new_place();
        let output = oarlock(self.restore_args(id)).args(flags).output().unwrap();
        let said = said(&output);
        if output.status.success() { Ok((id, restored_keys(&said))) } else { Err(said) }
    }

    pub(super) fn health(&self, id: usize) -> Value {
        let output = run(&["health", "--json", "--addr", &self.nodes.client_addr(id)]);
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    pub(super) fn wait_for_finding(&self, kind: &str, words: &str) {
        let is_it =
            |it: &Value| it["kind"] == kind && it["sentence"].as_str().unwrap().contains(words);
        wait_for(&format!("{kind}: {words}"), || {
            self.health(1)["findings"].as_array()?.iter().any(is_it).then_some(())
        });
    }

    pub(super) fn wait_until_well(&self) {
        wait_for("no finding", || self.health(1)["findings"].as_array()?.is_empty().then_some(()));
    }

    pub(super) fn operate(&self, id: usize, line: &str) {
        run_ok(&[line.split(' ').collect(), vec!["--addr", &self.nodes.client_addr(id)]].concat());
    }

    pub(super) fn lose_all_machines(&mut self) {
        (1..=3).for_each(|id| self.nodes.signal(id, rustix::process::Signal::KILL));
        (1..=3).for_each(|id| self.nodes.kill(id));
    }

    /// Writes one more key, stops the nodes, and deletes the log objects that were uploaded in the meantime. Returns
    /// their names.
    pub(super) fn lose_end_of_log(&mut self) -> Vec<String> {
        let before = self.server.names("/log/");
        self.write_and_wait(1);
        (1..=3).for_each(|id| self.nodes.terminate(id));

        let mut lost = self.server.names("/log/");
        lost.retain(|name| !before.contains(name));
        self.server.bucket().delete(&lost).unwrap();
        lost
    }

    /// Writes `count` more keys, and waits until the bucket has a log object that was uploaded
    /// after those writes and contains no writes itself.
    pub(super) fn write_and_wait(&self, count: usize) {
        let mut redis = self.nodes.redis(1);
        let first: usize = wait_for("the size", || redis::cmd("DBSIZE").query(&mut redis).ok());
        (first..first + count).for_each(|key| redis.set(key, "v").unwrap());
        let now = format!("{:.6}", Utc(SystemTime::now()));
        wait_for("the archive", || {
            let dir = tempfile::tempdir().unwrap();
            let output = self.tool(&[
                "restore",
                ADDRESS,
                "--until",
                &now,
                "--dir",
                dir.path().to_str().unwrap(),
            ]);
            output.status.success().then_some(())
        });
    }
}

pub(super) fn said(output: &Output) -> String {
    String::from_utf8_lossy(&[&*output.stdout, &output.stderr].concat()).into_owned()
}

pub(super) fn restored_keys(said: &str) -> usize {
    let (_, rest) = said.split_once("restored: ").expect(said);
    rest.split(' ').next().unwrap().parse().unwrap()
}
