//! Tracks the import's connections that may have unacknowledged writes.
//!
//! A node that was frozen or partitioned executes such writes when it recovers. If the import had finished by then,
//! they would overwrite newer writes of clients.
//!
//! So each connection gets a unique name. Before its first write, the import records the connection in a file in its
//! state directory. The file is deleted when the import has read all replies and closes the connection. A connection
//! that ends in any other way is *abandoned*. That includes the connections of an import that was killed.
//!
//! An import succeeds only after the module `closing` has confirmed that every abandoned connection is closed at its
//! node.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::{Shutdown, TcpStream};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use oarlock_cli::resp::Connection;
use oarlock_server::admin::writes::IMPORT_NAME_PREFIX;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The node at the other end of a connection.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Node {
    pub(super) cluster_id: u64,
    pub(super) id: u64,
    /// The address that the import connected to, which may belong to a proxy.
    pub(super) addr: String,
    pub(super) own_addr: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct NamedConnection {
    pub(super) name: String,
    pub(super) node: Node,
}

pub(super) struct Abandoned {
    dir: PathBuf,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The abandoned connections that are not yet confirmed closed, oldest first. Those of this process keep their
    /// socket open, so that the node finishes their commands before it drops the connection. Those of an earlier import
    /// have no socket.
    open: Vec<(NamedConnection, Option<TcpStream>)>,
    has_any_ended: bool,
}

impl Abandoned {
    pub(super) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), state: Mutex::default() }
    }

    /// Loads the connections that earlier imports into this cluster abandoned. The directory must be locked.
    pub(super) fn recall(&self, cluster_id: u64) -> io::Result<()> {
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            let is_record = entry.file_name().to_string_lossy().starts_with(IMPORT_NAME_PREFIX);
            // An incomplete file can be ignored, because no write is sent before its file is complete.
            if is_record
                && let Ok(named) =
                    serde_json::from_slice::<NamedConnection>(&fs::read(entry.path())?)
                && named.node.cluster_id == cluster_id
            {
                self.state.lock().open.push((named, None));
            }
        }
        Ok(())
    }

    fn record(&self, named: &NamedConnection) -> anyhow::Result<()> {
        let path = self.dir.join(&named.name);
        let write = || -> io::Result<()> {
            let mut file = File::create(&path)?;
            file.write_all(&serde_json::to_vec(named)?)?;
            file.sync_all()
        };
        write().with_context(|| format!("cannot write {}", path.display()))
    }

    fn remove_record(&self, name: &str) {
        // Ignore errors. If the file remains, the next import only asks the node needlessly whether the connection is
        // closed.
        _ = fs::remove_file(self.dir.join(name));
    }

    /// Reads and discards late replies, so that no node blocks on a full socket buffer.
    pub(super) fn discard_replies(&self) {
        for socket in self.state.lock().open.iter_mut().filter_map(|(_, socket)| socket.as_mut()) {
            _ = io::copy(socket, &mut io::sink());
        }
    }

    /// The node of the oldest connection, and the names of all connections to that node.
    pub(super) fn oldest(&self) -> Option<(Node, Vec<String>)> {
        let state = self.state.lock();
        let node = &state.open.first()?.0.node;
        let to_node = state.open.iter().filter(|(named, _)| named.node == *node);
        Some((node.clone(), to_node.map(|(named, _)| named.name.clone()).collect()))
    }

    pub(super) fn note_ended(&self, names: &[String]) {
        for name in names {
            self.remove_record(name);
        }
        let mut state = self.state.lock();
        state.open.retain(|(named, _)| !names.contains(&named.name));
        state.has_any_ended = true;
    }

    /// Whether an abandoned connection was confirmed closed since the previous call. If so, its last writes may have
    /// been executed after their keys were compared with the source, so that comparison is no longer valid.
    pub(super) fn take_has_any_ended(&self) -> bool {
        std::mem::take(&mut self.state.lock().has_any_ended)
    }
}

/// A connection to a node. Drop it only when all its writes are acknowledged; otherwise call `abandon`.
pub(super) struct Channel<'a> {
    pub(super) connection: Connection,
    named: NamedConnection,
    abandoned: &'a Abandoned,
    owns_record: bool,
}

impl<'a> Channel<'a> {
    pub(super) fn new(
        connection: Connection,
        named: NamedConnection,
        abandoned: &'a Abandoned,
    ) -> Self {
        Self { connection, named, abandoned, owns_record: false }
    }

    pub(super) fn prepare_for_writes(&mut self) -> anyhow::Result<()> {
        if !self.owns_record {
            self.abandoned.record(&self.named)?;
            self.owns_record = true;
        }
        Ok(())
    }

    pub(super) fn abandon(mut self) -> io::Result<()> {
        self.owns_record = false;
        let socket = self.connection.input().get_ref().socket().try_clone()?;
        socket.set_nonblocking(true)?;
        // This fails only if the connection has ended already.
        _ = socket.shutdown(Shutdown::Write);
        self.abandoned.state.lock().open.push((self.named.clone(), Some(socket)));
        Ok(())
    }
}

impl Drop for Channel<'_> {
    fn drop(&mut self) {
        if self.owns_record {
            self.abandoned.remove_record(&self.named.name);
        }
    }
}
