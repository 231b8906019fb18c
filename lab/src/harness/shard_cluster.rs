//! The test cluster of a sharded service. It consists of several replica groups, and of the *root*:
//! the servers that store the shard configurations.
//!
//! All servers share one network, which numbers them consecutively: first the root's servers, then
//! the servers of group 1, of group 2, and so on.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use super::kv_cluster::KvSetup;
use super::report::{Counters, Report};
use super::servers::{Peer, Servers};
use super::shard_services::{Overheard, ShardServers};
use crate::net::Directory;
use crate::raw_mutex::RawMutex;
use crate::record::FIRST_CLERK;
use crate::rt::{self, Instant, sleep};
use crate::shards::{GroupId, Groups};
use crate::trace;

/// The number of servers of the replicated controller.
pub(crate) const CONTROLLERS: usize = 3;
const GROUP_SERVERS: usize = 3;
/// A call that takes this long fails the test. No test keeps a shard unavailable for half as long.
const CALL_MAX: Duration = Duration::from_secs(45);
/// The substring that identifies the failure message of such a call.
pub(crate) const NOT_RETURNED: &str = "has not returned after";
const WATCH_EVERY: Duration = Duration::from_secs(1);
/// The pause between two captured requests when a test delivers them a second time. It makes them
/// arrive in order.
const REPEAT_GAP: Duration = Duration::from_millis(5);

/// The servers of a group, or those of the root.
type Group = Servers<Arc<dyn Peer>>;

/// The cluster of one test. Ends with `end`.
pub struct ShardCluster {
    servers: Box<dyn ShardServers>,
    pub(crate) maxraftstate: Option<u64>,
    began: Instant,
    clients: AtomicUsize,
    calls: Arc<RawMutex<Calls>>,
    report: Report,
    groups: RawMutex<BTreeMap<GroupId, Arc<Group>>>,
    /// The servers that store the shard configurations. The whole test uses their network and their
    /// random number generator.
    pub root: Group,
}

/// The calls that the test makes on clerks.
#[derive(Default)]
struct Calls {
    count: u64,
    /// The calls that have not returned, oldest first, with their start times and descriptions.
    pending: BTreeMap<u64, (Instant, String)>,
    /// The hint that is appended to a failure message. See [`ShardCluster::set_hint`].
    hint: String,
}

impl ShardCluster {
    /// Starts the root, with as many servers as the setup says.
    pub(crate) fn new(
        servers: Box<dyn ShardServers>,
        KvSetup { name, servers: root_servers, reliable, maxraftstate }: KvSetup,
    ) -> Self {
        let root = Servers::new(servers.platform(), name, root_servers, reliable);
        let cluster = Self {
            servers,
            maxraftstate,
            began: Instant::now(),
            clients: AtomicUsize::new(0),
            calls: Arc::default(),
            report: root.report(name, Counters::default()),
            groups: RawMutex::default(),
            root,
        };
        (0..cluster.root.n).for_each(|i| cluster.start_root(&cluster.root, i));
        let calls = Arc::clone(&cluster.calls);
        rt::spawn(move || watch(&calls));
        cluster
    }

    /// Ends the test.
    pub(crate) fn end(&self) {
        let rpcs = self.root.platform.traffic().0;
        let counters = Counters { rpcs, ops: self.calls.lock().count, ..Counters::default() };
        let groups = self.groups.lock().clone();
        for group in groups.values() {
            group.end();
        }
        self.root.end();
        self.report.kv_passed(counters);
    }

    /// Starts and connects server `i` of `servers`, with the root's code.
    pub(crate) fn start_root(&self, servers: &Group, i: usize) {
        servers.start_with(i, |origin| self.servers.start_root(origin, self.maxraftstate));
        servers.connect(i);
    }

    /// The numbers that the servers of `group` have in the network.
    pub(crate) fn servers_of(&self, group: GroupId) -> Range<usize> {
        let first = self.root.n + (group as usize - 1) * GROUP_SERVERS;
        first..first + GROUP_SERVERS
    }

    /// `groups` with the names of their servers.
    pub(crate) fn named(&self, groups: &[GroupId]) -> Groups {
        let names = |group| self.servers_of(group).map(Directory::name_of).collect();
        groups.iter().map(|&group| (group, names(group))).collect()
    }

    /// The servers of `group`, whether they run or not.
    pub(crate) fn group(&self, group: GroupId) -> Arc<Group> {
        let create = || Arc::new(self.root.beside(self.servers_of(group).start, GROUP_SERVERS));
        Arc::clone(self.groups.lock().entry(group).or_insert_with(create))
    }

    /// Starts server `i` of `group` from what it had persisted, and connects it.
    pub(crate) fn start_server(&self, group: GroupId, i: usize) {
        let servers = self.group(group);
        servers.start_with(i, |origin| self.servers.start_member(origin, group, self.maxraftstate));
        servers.connect(i);
    }

    /// Starts all servers of `group`.
    pub fn start_group(&self, group: GroupId) {
        trace!("TEST", "group {group} starts: {}", self.named(&[group])[&group].join(" "));
        (0..GROUP_SERVERS).for_each(|i| self.start_server(group, i));
    }

    /// Crashes all servers of `group`.
    pub fn crash_group(&self, group: GroupId) {
        trace!("TEST", "group {group} crashes");
        (0..GROUP_SERVERS).for_each(|i| self.group(group).crash1(i));
    }

    /// The number of a new client in the network.
    pub(crate) fn new_client(&self) -> usize {
        FIRST_CLERK + self.clients.fetch_add(1, SeqCst)
    }

    /// Runs `call`, and fails the test if it takes too long. `what` describes the call in the
    /// failure message. Returns the call's result, and the times at which it began and returned.
    pub(crate) fn call<T>(&self, what: String, call: impl FnOnce() -> T) -> (T, Range<Duration>) {
        let began = Instant::now();
        let id = {
            let Calls { count, pending, .. } = &mut *self.calls.lock();
            *count += 1;
            pending.insert(*count, (began, what));
            *count
        };
        let result = call();
        self.calls.lock().pending.remove(&id);
        (result, began - self.began..self.began.elapsed())
    }

    /// Sets a hint that is appended to any later failure message. `sentence` describes the
    /// situation that the test has just set up, and the mistake that usually causes a failure in
    /// it. The hint is only a guess, so the message first states what was observed.
    pub(crate) fn set_hint(&self, sentence: &str) {
        self.calls.lock().hint =
            format!("\nA hint from this step of the test, not a finding: {sentence}");
    }

    /// Removes the hint from later failure messages.
    pub(crate) fn clear_hint(&self) {
        self.calls.lock().hint.clear();
    }

    /// Fails the test because of `what`.
    #[track_caller]
    pub(crate) fn fail(&self, what: &str) -> ! {
        let hint = self.calls.lock().hint.clone();
        panic!("{what}{hint}")
    }

    /// Runs `meanwhile`, and returns the requests that were sent in that time, oldest first.
    pub(crate) fn overhear(&self, meanwhile: impl FnOnce()) -> Vec<Overheard> {
        self.servers.overhear(Box::new(meanwhile))
    }

    /// Delivers duplicates of `requests`, one after the other.
    pub(crate) fn repeat(&self, requests: &[Overheard]) {
        trace!("TEST", "{} old requests arrive again", requests.len());
        // An empty list is an error only if the service is known to migrate shards by requests to
        // its groups. A student's service may transfer shards in a way that the test does not
        // capture.
        if requests.is_empty() && self.servers.sends_steps_to_groups() {
            self.fail("the scene captured no request that it could deliver again");
        }
        for request in requests {
            (request.deliver)(request.to);
            sleep(REPEAT_GAP);
        }
    }
}

/// Watches the pending calls, and fails the test as soon as one has taken too long. If the test
/// does not run on the `rt` runtime, this thread can only print its message. The test then fails
/// later, at the platform's own time limit.
fn watch(calls: &RawMutex<Calls>) {
    loop {
        sleep(WATCH_EVERY);
        let oldest = calls.lock().pending.values().next().cloned();
        if let Some((_, what)) = oldest.filter(|(began, _)| began.elapsed() > CALL_MAX) {
            let hint = calls.lock().hint.clone();
            panic!("{what} {NOT_RETURNED} {CALL_MAX:?}{hint}");
        }
    }
}
