//! The arguments of `oarlock serve` and `oarlock cluster`.

use std::fmt::Display;
use std::path::Path;
use std::process::Command;

use crate::ports::Addrs;

/// The arguments of `oarlock serve`.
#[derive(Clone, Debug)]
#[must_use]
pub struct Serve {
    id: Option<usize>,
    flags: Vec<String>,
}

impl Serve {
    /// Node `id`, with its data in `dir`. Without peers it forms a single-node cluster.
    pub fn new(id: usize, dir: &Path, addrs: Addrs) -> Self {
        Self { id: Some(id), ..Self::without_id(dir, addrs) }
    }

    /// A node that gets its id from the cluster, and so needs `--members`.
    pub fn without_id(dir: &Path, addrs: Addrs) -> Self {
        Self { id: None, flags: Vec::new() }
            .flag("--dir", dir.display())
            .flag("--client-addr", addrs.client)
            .flag("--peer-addr", addrs.peer)
    }

    /// Adds a `--peer` flag for each of the nodes 1 to `count`, except this one. `address_of`
    /// returns the address at which this node reaches another node.
    pub fn peers<A: Display>(self, count: usize, address_of: impl Fn(usize) -> A) -> Self {
        let own = self.id;
        let others = (1..=count).filter(|&id| Some(id) != own);
        others.fold(self, |serve, id| serve.flag("--peer", format!("{id}={}", address_of(id))))
    }

    /// Adds a flag with its value.
    pub fn flag(self, name: &str, value: impl Display) -> Self {
        self.flags([name, &value.to_string()])
    }

    /// Appends more arguments.
    pub fn flags<S: AsRef<str>>(mut self, args: impl IntoIterator<Item = S>) -> Self {
        self.flags.extend(args.into_iter().map(|arg| arg.as_ref().to_owned()));
        self
    }

    /// The arguments, beginning with `serve`.
    pub fn args(&self) -> Vec<String> {
        let mut args = vec!["serve".to_owned()];
        args.extend(self.id.into_iter().flat_map(|id| ["--id".to_owned(), id.to_string()]));
        args.extend_from_slice(&self.flags);
        args
    }

    /// Adds the arguments to `program`, and makes the node stop when its standard input closes.
    pub fn command(&self, mut program: Command) -> Command {
        program.args(self.args()).arg("--stop-with-stdin");
        program
    }
}

/// The arguments of `oarlock cluster`. Each port is the first of a
/// [range](crate::consecutive_ports), with one port for each node.
pub fn cluster_args(dir: &Path, client_port: u16, peer_port: u16) -> Vec<String> {
    let dir = dir.display().to_string();
    let [clients, peers] = [client_port, peer_port].map(|port| port.to_string());
    ["cluster", "--dir", &dir, "--client-port", &clients, "--peer-port", &peers]
        .map(str::to_owned)
        .to_vec()
}
