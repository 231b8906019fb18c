//! Lab 4A of the 2025 edition: clients submit operations to a state machine on Raft. The tests use
//! three servers, a reliable network, and a counter.

use std::iter;
use std::time::Duration;

use crate::harness::{Op, RsmCluster, Rsms};
use crate::rt::{self, Instant, Receiver, RecvTimeoutError, sleep};

const SERVERS: usize = 3;
const MAJORITY: usize = 2;

const BASIC_INCS: u64 = 10;
const CONCURRENT_INCS: u64 = 50;
const REPLAYED_INCS: u64 = 100;
/// How many threads submit at once to servers that are cut off or shut down.
const SUBMITS: usize = 100;

/// How long the test lets the threads submit to the disconnected leader, before it submits to the
/// majority.
const SUBMITTED: Duration = Duration::from_millis(10);
/// How long the test lets the threads submit, before it shuts the servers down.
const UNDER_WAY: Duration = Duration::from_millis(20);
/// How long commands that were submitted to a minority must have no effect.
const NO_PROGRESS: Duration = Duration::from_secs(1);
/// The time within which the commands that were submitted to a minority must return, once the
/// partition has healed.
const ANSWERED_MAX: Duration = Duration::from_secs(1);
/// How long all servers stay down, and how long the test idles after the replay.
const PAUSE: Duration = Duration::from_secs(1);
/// Once all servers are down, every submitting thread must give up within this time. It is the 10 s
/// for which a thread retries, plus a margin of 1 s.
const GIVEN_UP_MAX: Duration = Duration::from_secs(11);

/// The size of the Raft state at which a snapshot is due, in bytes.
const MAXRAFTSTATE: u64 = 1000;
/// The size that the Raft state must never exceed.
const RAFT_STATE_BYTES_MAX: u64 = 2 * MAXRAFTSTATE;
const SNAPSHOT_INCS: u64 = 100;

/// `TestBasic4A` (2025)
///
/// Goal: each submitted operation returns the state machine's result, and every replica executes
/// it.
/// Method: increment the counter, and check its value on every server.
pub fn basic_4a(rsms: Rsms) {
    let cluster =
        RsmCluster::new(rsms, "(4A of 2025): Submit() returns correct value", SERVERS, None);
    for i in 0..BASIC_INCS {
        cluster.inc_to(i + 1);
        cluster.check_counter(i + 1, SERVERS);
    }
    cluster.end();
}

/// `TestConcurrent4A` (2025)
///
/// Goal: every concurrent caller gets an answer, and each operation is executed once.
/// Method: increment the counter from many threads, and check its value on every server.
pub fn concurrent_4a(rsms: Rsms) {
    let cluster = RsmCluster::new(rsms, "(4A of 2025): concurrent submit", SERVERS, None);
    rt::scope(|scope| {
        for _ in 0..CONCURRENT_INCS {
            scope.spawn(|| cluster.inc());
        }
    });
    cluster.check_counter(CONCURRENT_INCS, SERVERS);
    cluster.end();
}

/// `TestLeaderFailure4A` (2025)
///
/// Goal: a majority goes on without its leader, which catches up when it comes back.
/// Method: disconnect the leader and increment the counter.
pub fn leader_failure_4a(rsms: Rsms) {
    let cluster = RsmCluster::new(rsms, "(4A of 2025): submit after leader failure", SERVERS, None);
    cluster.inc();
    let leader = cluster.last_leader();
    cluster.disconnect(leader);
    let count = cluster.inc();
    cluster.check_counter(count, MAJORITY);
    cluster.connect(leader);
    cluster.check_counter(count, SERVERS);
    cluster.end();
}

/// `TestLeaderPartition4A` (2025)
///
/// Goal: a leader that is cut off answers none of its callers. Once reconnected, it tells them all
/// that their operations had no effect, even though the log never grows to those indexes again.
/// Method: submit many operations to the disconnected leader, and only one to the majority.
pub fn leader_partition_4a(rsms: Rsms) {
    let cluster =
        RsmCluster::new(rsms, "(4A of 2025): submit on a leader in a minority", SERVERS, None);
    cluster.inc();
    let leader = cluster.last_leader();
    cluster.disconnect(leader);
    let (answered, answers) = rt::channel();
    rt::scope(|scope| {
        for _ in 0..SUBMITS {
            let answered = answered.clone();
            let cluster = &cluster;
            scope.spawn(move || {
                let answer = cluster.submit(leader, Op::Dec);
                answered.send(answer).expect("the test holds the other end");
            });
        }
        sleep(SUBMITTED);
        let count = cluster.inc();
        let early = refusals(&answers, SUBMITS, NO_PROGRESS);
        assert!(
            early < SUBMITS || cluster.peer(leader).is_some_and(|peer| peer.may_give_up()),
            "S{leader} has returned `None` to all its callers: `submit` must wait while its \
             replica leads"
        );

        cluster.connect(leader);
        let late = refusals(&answers, SUBMITS - early, ANSWERED_MAX);
        let waiting = SUBMITS - early - late;
        assert!(
            waiting == 0,
            "{waiting} callers still wait {ANSWERED_MAX:?} after S{leader} came back: `submit` must \
             return when the term changes, even if nothing is applied at its index"
        );
        cluster.check_counter(count, SERVERS);
    });
    cluster.end();
}

/// Receives up to `most` results of `submit` from `answers` within `timeout`, and returns how many
/// arrived. Panics unless each result is `None`, which is a refusal.
fn refusals(answers: &Receiver<Option<u64>>, most: usize, timeout: Duration) -> usize {
    let deadline = Instant::now() + timeout;
    let next = || answers.recv_timeout(deadline - Instant::now()).ok();
    let came: Vec<_> = iter::from_fn(next).take(most).collect();
    assert!(
        came.iter().all(Option::is_none),
        "`submit` returned an output at a leader in a minority: a caller must not get the output \
         of another command that was applied at its index"
    );
    came.len()
}

/// `TestRestartReplay4A` (2025)
///
/// Goal: after a restart the operations in the log are executed again, each once.
/// Method: see `count_and_restart`.
pub fn restart_replay_4a(rsms: Rsms) {
    let cluster = RsmCluster::new(rsms, "(4A of 2025): restart of all servers", SERVERS, None);
    count_and_restart(&cluster);
    cluster.end();
}

/// `TestShutdown4A` (2025)
///
/// Goal: a server that is shut down leaves no caller waiting.
/// Method: see `shut_down_under_way`.
pub fn shutdown_4a(rsms: Rsms) {
    let cluster =
        RsmCluster::new(rsms, "(4A of 2025): shutdown while submits are under way", SERVERS, None);
    // Without a leader no caller would wait for an answer.
    cluster.inc();
    shut_down_under_way(&cluster);
    cluster.end();
}

/// `TestRestartSubmit4A` (2025)
///
/// Goal: servers that were shut down under load can restart and continue.
/// Method: see `count_and_restart` and `shut_down_under_way`; then increment the counter once more.
pub fn restart_submit_4a(rsms: Rsms) {
    let cluster =
        RsmCluster::new(rsms, "(4A of 2025): restart of servers with much to do", SERVERS, None);
    count_and_restart(&cluster);
    shut_down_under_way(&cluster);
    cluster.start_all();
    let count = cluster.inc();
    cluster.check_counter(count, SERVERS);
    cluster.end();
}

/// `TestSnapshot4C` (2025)
///
/// Goal: snapshots keep the Raft state small, and replace the operations they cover.
/// Method: increment the counter many times, check the size of the Raft state, restart all servers,
/// and increment the counter again.
pub fn snapshot_4c(rsms: Rsms) {
    let cluster =
        RsmCluster::new(rsms, "(4C of 2025): rsm with snapshots", SERVERS, Some(MAXRAFTSTATE));
    for _ in 0..SNAPSHOT_INCS {
        cluster.inc();
    }
    cluster.check_counter(SNAPSHOT_INCS, SERVERS);
    let bytes = cluster.log_size();
    assert!(bytes <= RAFT_STATE_BYTES_MAX, "{bytes} bytes of Raft state");
    assert!(cluster.snapshot_size() > 0, "no server has persisted a snapshot");
    cluster.shutdown_all();
    cluster.start_all();
    cluster.inc_to(SNAPSHOT_INCS + 1);
    cluster.check_counter(SNAPSHOT_INCS + 1, SERVERS);
    cluster.end();
}

/// Increments the counter to a hundred, restarts all servers, and checks that the counter continues
/// from there.
fn count_and_restart(cluster: &RsmCluster) {
    for _ in 0..REPLAYED_INCS {
        let count = cluster.inc();
        cluster.check_counter(count, SERVERS);
    }
    cluster.shutdown_all();
    sleep(PAUSE);
    cluster.start_all();
    cluster.inc_to(REPLAYED_INCS + 1);
    sleep(PAUSE);
    cluster.check_counter(REPLAYED_INCS + 1, SERVERS);
}

/// Shuts all servers down while many threads submit. All the threads must give up in time.
fn shut_down_under_way(cluster: &RsmCluster) {
    let (gone, others) = rt::channel::<()>();
    rt::scope(|scope| {
        for _ in 0..SUBMITS {
            let gone = gone.clone();
            scope.spawn(move || {
                // Submit in a loop, so that every thread is in a call when the servers shut down.
                while cluster.try_submit(Op::Null).is_some() {}
                drop(gone);
            });
        }
        drop(gone);
        sleep(UNDER_WAY);
        cluster.shutdown_all();
        assert!(all_gone(&others, GIVEN_UP_MAX), "a caller still waits after {GIVEN_UP_MAX:?}");
    });
}

/// Waits until all threads have dropped their senders of `others`.
fn all_gone(others: &Receiver<()>, timeout: Duration) -> bool {
    others.recv_timeout(timeout) == Err(RecvTimeoutError::Disconnected)
}
