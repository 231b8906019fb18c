//! Callers that wait for one key of the state.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use oarlock::{EntryId, Node, Once, ReadError, RestoreError, StateMachine, Wire, codec};

use crate::{Cluster, LONG};

/// The key of a command that does not say which keys it changes.
const UNNAMED: u64 = u64::MAX;

/// A set of keys. A command inserts one.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Keys(BTreeSet<u64>);
impl Wire for Keys {}

impl StateMachine for Keys {
    type Command = u64;
    type Output = ();

    fn apply(&mut self, _id: EntryId, key: u64) {
        self.0.insert(key);
    }

    fn changed_keys(&self, key: &u64) -> Option<Vec<Vec<u8>>> {
        (*key != UNNAMED).then(|| vec![key.to_le_bytes().to_vec()])
    }

    fn snapshot(&self) -> Vec<u8> {
        codec::encode(self).unwrap()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        *self = codec::decode(snapshot)?;
        Ok(())
    }
}

/// Starts one waiter for each key below `count`, and calls `act` once all have checked their condition. `act` gets the
/// number of checks after those. Then stops the node, and returns the waiters' results.
fn with_waiters(
    node: &Node<Once<Keys>>,
    count: u64,
    act: impl FnOnce(&AtomicU64),
) -> Vec<Result<Option<()>, ReadError>> {
    let checks = &AtomicU64::new(0);
    let (ready, all_ready) = mpsc::channel();
    let wait = |key: u64| {
        let mut ready = Some(ready.clone());
        let condition = move |keys: &Once<Keys>| {
            match ready.take() {
                Some(ready) => ready.send(()).unwrap(),
                None => _ = checks.fetch_add(1, Ordering::SeqCst),
            }
            keys.0.contains(&key).then_some(())
        };
        node.wait_for_key(key.to_le_bytes(), condition, Instant::now() + 10 * LONG)
    };
    thread::scope(|scope| {
        let waiters: Vec<_> = (0..count).map(|key| scope.spawn(move || wait(key))).collect();
        (0..count).for_each(|_| all_ready.recv().unwrap());
        act(checks);
        node.stop();
        waiters.into_iter().map(|waiter| waiter.join().unwrap()).collect()
    })
}

/// Returns the number of checks, once the waiters that were woken have had time to run.
fn settled(checks: &AtomicU64) -> u64 {
    thread::sleep(Duration::from_secs(1));
    checks.load(Ordering::SeqCst)
}

#[virtual_time::test]
fn a_command_wakes_only_the_waiters_of_its_key_among_a_thousand() {
    let cluster = Cluster::<Once<Keys>>::start();
    let (leader, followers) = cluster.settled();
    let insert = |key| cluster.nodes[&leader].execute(key).unwrap();
    let mut counts = Vec::new();
    let mut results = with_waiters(&cluster.nodes[&followers[0]], 1000, |checks| {
        (1000..1020).for_each(insert);
        counts.push(settled(checks));
        insert(7);
        counts.push(settled(checks));
        insert(UNNAMED);
        counts.push(settled(checks));
    });

    assert_eq!(counts, [0, 1, 1000]);
    assert_eq!(results.remove(7), Ok(Some(())));
    assert!(results.iter().all(|result| matches!(result, Err(ReadError::Stopped(_)))));
}

#[virtual_time::test]
fn a_wait_for_a_key_ends_at_its_deadline() {
    let cluster = Cluster::<Once<Keys>>::start();
    let node = cluster.nodes.values().next().unwrap();
    let deadline = Instant::now() + Duration::from_secs(2);
    assert_eq!(node.wait_for_key("key", |_| None::<()>, deadline), Ok(None));
    assert!(Instant::now() >= deadline);
}
