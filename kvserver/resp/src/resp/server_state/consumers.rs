//! Decides whether a connection belongs to a queue worker. A full store lets such a connection write to the *reserve*,
//! which is extra space above the store's size limit.
//!
//! A *consumer* is a connection that has recently popped, removed, moved or claimed elements. A worker may also run its
//! jobs in child processes, which push a retry on connections that never take anything. So while a consumer is
//! connected, the other connections from its host may *requeue*, which means to add elements to a full store. A
//! connection loses that permission for a while when the store refuses one of its writes.
//!
//! The rule depends on the host, because a connection's own history is not enough. A worker opens a new connection for
//! its first retry, and some producers open a new connection after every refusal. Both then send the same commands. If
//! they also share a host, only the setting `reserve-users` can distinguish them.
//!
//! This state is local to one node or gateway. The decision reaches the state machine as flags in the log entry, so
//! replicas need none of it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long a connection counts as a consumer after it has taken elements, or as a producer after a refusal.
const ROLE_DURATION: Duration = Duration::from_secs(60);

/// The hosts that have connections to one front end, by IP address.
#[derive(Debug, Default)]
pub(in crate::resp) struct ClientHosts(Mutex<BTreeMap<Arc<str>, Host>>);

#[derive(Debug, Default)]
struct Host {
    connections: usize,
    /// How many of these connections have ever taken elements. There is no time limit, because a job may run for hours
    /// before it is retried. Each connection has a reference, so that it needs no lock to send a request.
    consumers: Arc<AtomicUsize>,
}

/// What one connection has done to queues.
#[derive(Debug)]
pub(in crate::resp) struct QueueHistory {
    hosts: Arc<ClientHosts>,
    host: Arc<str>,
    consumers_of_host: Arc<AtomicUsize>,
    /// `Some` once the connection has taken elements. It is then counted in `consumers_of_host`.
    consumes_until: Option<Instant>,
    produces_until: Option<Instant>,
}

impl QueueHistory {
    /// The history of a new connection from `addr`, which has the form `host:port`.
    pub(in crate::resp) fn new(hosts: &Arc<ClientHosts>, addr: &str) -> Self {
        let host: Arc<str> = addr.rsplit_once(':').map_or(addr, |(host, _)| host).into();
        let mut by_address = hosts.0.lock();
        let entry = by_address.entry(Arc::clone(&host)).or_default();
        entry.connections += 1;
        Self {
            hosts: Arc::clone(hosts),
            host,
            consumers_of_host: Arc::clone(&entry.consumers),
            consumes_until: None,
            produces_until: None,
        }
    }

    /// Whether the connection has recently taken elements.
    pub(in crate::resp) fn is_consumer(&self) -> bool {
        self.consumes_until.is_some_and(|until| Instant::now() < until)
    }

    /// Whether the connection may add elements to a full store.
    pub(in crate::resp) fn may_requeue(&self) -> bool {
        self.consumers_of_host.load(Ordering::Relaxed) > 0
            && self.produces_until.is_none_or(|until| until <= Instant::now())
    }

    /// Records that the connection has taken elements.
    pub(in crate::resp) fn note_take(&mut self) {
        if self.consumes_until.replace(Instant::now() + ROLE_DURATION).is_none() {
            self.consumers_of_host.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Records that a full store has refused a write of the connection.
    pub(in crate::resp) fn note_refusal(&mut self) {
        self.produces_until = Some(Instant::now() + ROLE_DURATION);
    }
}

impl Drop for QueueHistory {
    fn drop(&mut self) {
        if self.consumes_until.is_some() {
            self.consumers_of_host.fetch_sub(1, Ordering::Relaxed);
        }

        let mut by_address = self.hosts.0.lock();
        let entry =
            by_address.get_mut(&self.host).expect("a host is listed while it has connections");
        entry.connections -= 1;
        if entry.connections == 0 {
            by_address.remove(&self.host);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[virtual_time::test]
    fn only_connections_from_the_host_of_a_connected_consumer_may_requeue() {
        let hosts = Arc::<ClientHosts>::default();
        let [mut worker, child, producer] =
            ["[::1]:1", "[::1]:2", "[::2]:1"].map(|addr| QueueHistory::new(&hosts, addr));
        assert!(!child.may_requeue());

        worker.note_take();
        worker.note_take();
        std::thread::sleep(2 * ROLE_DURATION);
        assert!(child.may_requeue());
        assert!(!producer.may_requeue());

        drop(worker);
        assert!(!child.may_requeue());
        drop((child, producer));
        assert!(hosts.0.lock().is_empty());
    }

    #[virtual_time::test]
    fn a_refused_connection_may_not_requeue_for_a_minute() {
        let hosts = Arc::<ClientHosts>::default();
        let [mut worker, mut producer] =
            ["127.0.0.1:1", "127.0.0.1:2"].map(|addr| QueueHistory::new(&hosts, addr));
        worker.note_take();

        producer.note_refusal();
        assert!(!producer.may_requeue());
        std::thread::sleep(ROLE_DURATION);
        assert!(producer.may_requeue());
    }
}
