//! The network's public handle: ends, servers, fault settings, counters and shutdown.

use std::fmt;
use std::panic;
use std::sync::Arc;
use std::thread;

use crossbeam_channel::unbounded;
use oarlock_rpc_core::Service;
use oarlock_sync::threads::Thread;
use parking_lot::{Mutex, MutexGuard};

use crate::delivery::Delivery;
use crate::end::ClientEnd;
use crate::message::Message;
use crate::state::{Shared, State};
use crate::topology::Topology;
use crate::workers::Workers;

/// A handle of a simulated network. Clones share the network.
///
/// A new network is reliable, with long delays and long reordering off. It shuts down when
/// [`Network::shutdown`] is called, or when its last handle is dropped. Changes to its ends and
/// servers have no effect after that.
///
/// A name is anything that can be displayed: a server may be called `2`, and an end `"clerk-7"`.
#[derive(Clone)]
pub struct Network(Arc<Owner>);

/// No server has that name now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no server is named {0:?}")]
pub struct NoSuchServer(pub String);

/// Shuts the network down when it is dropped. Only `Network` handles hold a reference to it. Client
/// ends and the network's threads do not, so they do not keep the network running.
struct Owner {
    shared: Arc<Shared>,
    delivery: Mutex<Option<Thread<(Topology, Workers)>>>,
}

impl Network {
    /// A network with no ends and no servers, whose random draws follow from `seed`.
    ///
    /// # Panics
    /// If the system has no room for another thread.
    pub fn new(seed: u64) -> Self {
        let (sender, receiver) = unbounded();
        let shared = Arc::new(Shared { state: Mutex::new(State::new(seed)), messages: sender });

        let delivery = Delivery::new(Arc::clone(&shared), receiver);
        let delivery = Thread::optional("labrpc-delivery")
            .spawn(move || delivery.run())
            .expect("the system has room for another thread");
        Self(Arc::new(Owner { shared, delivery: Mutex::new(Some(delivery)) }))
    }

    /// Makes a client end, disabled and connected to nothing.
    ///
    /// # Panics
    /// If there is an end of that name.
    pub fn make_end(&self, name: impl fmt::Display) -> Arc<ClientEnd> {
        let name = name.to_string();
        let id = self.state().topology.make_end(name.clone());
        Arc::new(ClientEnd::new(id, name, Arc::clone(&self.0.shared)))
    }

    /// Deletes a client end. Its calls fail from now on like those of a disabled end, and a new end
    /// may take its name.
    ///
    /// # Panics
    /// If there is no end of that name.
    pub fn delete_end(&self, name: impl fmt::Display) {
        self.change_topology(|topology| topology.delete_end(&name.to_string()));
    }

    /// Connects a client end to a server's *name*. Each call goes to the server that has the name
    /// when the call starts.
    ///
    /// # Panics
    /// If there is no such end, or it is connected already.
    pub fn connect(&self, end: impl fmt::Display, server: impl fmt::Display) {
        self.change_topology(|topology| topology.connect(&end.to_string(), server.to_string()));
    }

    /// Enables or disables a client end.
    ///
    /// # Panics
    /// If there is no such end.
    pub fn enable(&self, end: impl fmt::Display, enabled: bool) {
        self.change_topology(|topology| topology.enable(&end.to_string(), enabled));
    }

    /// Adds a server, which replaces any earlier server of that name.
    ///
    /// The same service added again counts as a restarted server, whose request count begins at 0.
    /// A [`Router`](oarlock_rpc_core::Router) puts several services behind one name.
    pub fn add_server(&self, name: impl fmt::Display, service: Arc<dyn Service>) {
        self.change_topology(|topology| topology.add_server(name.to_string(), service));
    }

    /// Deletes the server of that name, if there is one.
    pub fn delete_server(&self, name: impl fmt::Display) {
        self.change_topology(|topology| topology.delete_server(&name.to_string()));
    }

    /// On an unreliable network requests are delayed, and requests and replies are lost.
    pub fn set_reliable(&self, reliable: bool) {
        self.state().faults.reliable = reliable;
    }

    /// Sets how long a call takes to fail if it reaches no server: up to 7 s with `long_delays`,
    /// and up to 100 ms without.
    pub fn set_long_delays(&self, long_delays: bool) {
        self.state().faults.long_delays = long_delays;
    }

    /// With long reordering two replies in three are held back by 200 ms to 2.2 s.
    pub fn set_long_reordering(&self, long_reordering: bool) {
        self.state().faults.long_reordering = long_reordering;
    }

    /// The number of requests that have reached the current server of that name. Lost requests and
    /// requests to an earlier server of the name do not count.
    pub fn count(&self, server: impl fmt::Display) -> Result<u64, NoSuchServer> {
        let name = server.to_string();
        let count = self.state().topology.server(&name).map(|server| server.request_count());
        count.ok_or(NoSuchServer(name))
    }

    /// The number of calls ever started, including those that reached no server.
    pub fn total_count(&self) -> u64 {
        self.state().total_count
    }

    /// The encoded bytes of every call's arguments, and of the replies that were delivered.
    pub fn total_bytes(&self) -> u64 {
        self.state().total_bytes
    }

    /// Shuts the network down: calls in flight fail, servers are dropped, and later calls fail at
    /// once. A second shutdown does nothing.
    ///
    /// This waits for the completions of the failed calls, and for handlers that are still running.
    /// The caller must therefore hold no lock that a completion or a handler takes.
    ///
    /// Completions and the handlers of non-blocking services (`Service::is_prompt`) run on the
    /// network's delivery thread. If one of them calls this method, it does not wait. The network
    /// then shuts down once that completion or handler has returned.
    ///
    /// # Panics
    /// With the first panic of a handler or a completion.
    pub fn shutdown(&self) {
        self.0.shutdown();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.shared.state.lock()
    }

    /// Applies `change` to the ends and servers, unless the network has stopped. The value that
    /// `change` returns is dropped after the lock is released, because it may be a removed server
    /// whose destructor uses the network.
    fn change_topology<T>(&self, change: impl FnOnce(&mut Topology) -> T) {
        let mut state = self.state();
        if state.is_stopped {
            return;
        }
        let removed = change(&mut state.topology);
        drop(state);
        drop(removed);
    }
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Network")
    }
}

impl Owner {
    fn shutdown(&self) {
        let Some(delivery) = self.delivery.lock().take() else { return };
        self.shared.state.lock().is_stopped = true;
        self.shared.send(Message::Stop);

        let mut thread_panic = None;
        if !delivery.is_current() {
            thread_panic = match delivery.join() {
                Ok((topology, workers)) => {
                    // Drop the servers before joining the workers, because a handler may block
                    // until its server is dropped.
                    drop(topology);
                    workers.join()
                }
                Err(panic) => Some(panic),
            };
        }

        let first_panic = self.shared.state.lock().first_panic.take().or(thread_panic);
        if let Some(panic) = first_panic
            && !thread::panicking()
        {
            panic::resume_unwind(panic);
        }
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.shutdown();
    }
}
