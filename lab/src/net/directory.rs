//! Resolves the server names in a shard configuration to ends, through which those servers can be
//! called.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::call::End;
use super::network::Network;
use crate::raw_mutex::RawMutex;

/// Provides one server or clerk with an end to any server, by the server's name. Clones share the
/// ends.
#[derive(Clone)]
pub struct Directory {
    network: Arc<Network>,
    from: usize,
    state: Arc<RawMutex<State>>,
}

#[derive(Default)]
struct State {
    /// The ids of the ends so far, by server.
    ends: BTreeMap<usize, usize>,
    is_cut_off: bool,
}

impl Directory {
    pub(crate) fn new(network: &Arc<Network>, from: usize) -> Self {
        Self { network: Arc::clone(network), from, state: Arc::default() }
    }

    /// The name of the server that has this number in the network. The HTML page of a run shows the
    /// same name.
    pub(crate) fn name_of(server: usize) -> String {
        format!("S{server}")
    }

    /// The end to the server `name`. This is cheap, and sends no message.
    ///
    /// # Panics
    /// If `name` is not from a configuration.
    #[track_caller]
    pub fn end(&self, name: &str) -> End {
        let Some(server) = name.strip_prefix('S').and_then(|number| number.parse().ok()) else {
            panic!(
                "no server has the name {name:?}: take the names from a configuration's `groups`"
            )
        };
        self.end_to(server)
    }

    pub(crate) fn end_to(&self, server: usize) -> End {
        let State { ends, is_cut_off } = &mut *self.state.lock();
        let id = *ends.entry(server).or_insert_with(|| self.network.make_end(self.from, server));
        self.network.enable(id, !*is_cut_off);
        End::new(&self.network, id)
    }

    /// Sets whether calls fail on all ends of this directory, including those created later.
    pub(crate) fn set_cut_off(&self, is_cut_off: bool) {
        let mut state = self.state.lock();
        state.is_cut_off = is_cut_off;
        for &id in state.ends.values() {
            self.network.enable(id, !is_cut_off);
        }
    }
}

impl fmt::Debug for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Directory")
    }
}
