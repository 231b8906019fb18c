//! A store of 16,384 shards over TCP and on disk, with the default options.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use oarlock_kvserver::{Answer, Op};
use oarlock_raft::PeerId;
use oarlock_shards::{
    Change, Clerk, Connect, ControllerClerk, Directory, Error, Group, GroupId, GroupServer, SLOTS,
    StoredController,
};

use crate::servers::{Members, TIMEOUT, connect_to, deadline, start_controller, start_group};

/// The store is filled with one request for each hash tag, which writes this many keys.
const KEYS_PER_TAG: usize = 64;
const VALUE_BYTES: usize = 1024;
const TAGS_PER_MIB: usize = (1 << 20) / (KEYS_PER_TAG * VALUE_BYTES);

/// Waits until no change is under way. Returns `false` after a timeout.
#[expect(clippy::disallowed_methods, reason = "a test may poll")]
fn wait_until_settled(admin: &mut ControllerClerk) -> bool {
    let deadline = deadline();
    while admin.placement(deadline).is_ok_and(|placement| placement.next.is_some()) {
        thread::sleep(Duration::from_millis(20));
    }
    Instant::now() < deadline
}

fn fill(mut clerk: Clerk, tags: usize) {
    for tag in 0..tags {
        let pair = |key| (format!("{{{tag}}}{key}").as_str().into(), vec![7; VALUE_BYTES].into());
        let pairs = (0..KEYS_PER_TAG).map(pair).collect();
        clerk.execute(vec![Op::MSet { pairs }], deadline()).unwrap();
    }
}

/// Increments `key`, and checks its new value.
fn increment_to(clerk: &mut Clerk, key: &str, expected: i64) {
    let answers = clerk.execute(vec![Op::IncrBy { key: key.into(), by: 1 }], deadline()).unwrap();
    assert_eq!(answers[0], Answer::Integer(expected), "{key}");
}

/// What one client experienced while it incremented its key.
struct ClientStats {
    writes: i64,
    longest_call: Duration,
}

/// Increments `key` until `done` is set, and then once more.
fn increment_until(mut clerk: Clerk, key: &str, done: &AtomicBool) -> ClientStats {
    let mut stats = ClientStats { writes: 0, longest_call: Duration::ZERO };
    loop {
        let is_last = done.load(Ordering::SeqCst);
        let began = Instant::now();

        stats.writes += 1;
        increment_to(&mut clerk, key, stats.writes);
        stats.longest_call = stats.longest_call.max(began.elapsed());
        if is_last {
            return stats;
        }
    }
}

fn print_measurement(move_time: Duration, mut clients: Vec<ClientStats>) {
    clients.sort_by_key(|client| client.longest_call);
    let writes: i64 = clients.iter().map(|client| client.writes).sum();
    let median = clients[clients.len() / 2].longest_call;
    let longest = clients[clients.len() - 1].longest_call;
    println!(
        "moved in {move_time:.1?} during {writes} writes; \
         longest call of each client: median {median:.0?}, maximum {longest:.0?}"
    );
}

/// How many keys a group stores, and how many slots it owns.
#[derive(Clone, Copy, Debug, PartialEq)]
struct GroupSize {
    keys: usize,
    slots: usize,
}

/// Reads the size of `group` at its leader.
fn size_of_group(group: &Members<GroupServer>) -> GroupSize {
    let measure = |state: &Group| GroupSize {
        keys: state.store().records(0..SLOTS, None).count(),
        slots: (0..SLOTS).filter(|&slot| state.owns(slot)).count(),
    };

    let deadline = deadline();
    let mut term_and_leader = (0, None);
    loop {
        let observer = group.server(PeerId(1)).replicated();
        term_and_leader = observer.wait_for_leader(term_and_leader, deadline);
        assert!(Instant::now() < deadline, "no leader answered the read");

        let (_, leader) = term_and_leader;
        if let Ok(size) = group.server(leader.unwrap()).replicated().read_until(measure, deadline) {
            return size;
        }
    }
}

fn take_snapshots(groups: &[Members<GroupServer>]) {
    for server in groups.iter().flat_map(Members::servers) {
        server.replicated().take_snapshot(TIMEOUT).unwrap();
    }
}

fn number_from_env(name: &str, default: usize) -> usize {
    std::env::var(name).map_or(default, |number| number.parse().unwrap())
}

/// To measure a larger move, set `OARLOCK_SHARDS_MIB` and `OARLOCK_SHARDS_CLIENTS`.
#[virtual_time::test]
fn a_third_of_the_slots_moves_while_clients_write_and_survives_a_restart() {
    let tags = TAGS_PER_MIB * number_from_env("OARLOCK_SHARDS_MIB", 2);
    let clients = number_from_env("OARLOCK_SHARDS_CLIENTS", 8);

    let dir = tempfile::tempdir().unwrap();
    let start_groups = || [1, 2, 3].map(|id| start_group(dir.path(), id, Group::new));
    let groups = start_groups();
    let connect = connect_to(&groups);
    let controller = start_controller(dir.path(), &connect);

    let controller_ends = controller.ends();
    let new_clerk = || Clerk::new(ControllerClerk::new(controller_ends.clone()), connect.clone());
    let mut admin = ControllerClerk::new(controller_ends.clone());
    let join = |ids: &[u64]| {
        let with_addresses = |&id: &u64| (GroupId(id), groups[id as usize - 1].addresses.clone());
        Change::Join(ids.iter().map(with_addresses).collect())
    };

    admin.change(join(&[1, 2]), deadline()).unwrap();
    fill(new_clerk(), tags);
    take_snapshots(&groups);

    // The third group joins while each client increments a key of its own.
    let done = &AtomicBool::new(false);
    let began = Instant::now();
    let stats = thread::scope(|scope| {
        let spawn_client = |client| {
            scope.spawn(move || increment_until(new_clerk(), &format!("counter {client}"), done))
        };
        let threads: Vec<_> = (0..clients).map(spawn_client).collect();

        let has_moved =
            admin.change(join(&[3]), deadline()).is_ok() && wait_until_settled(&mut admin);
        done.store(true, Ordering::SeqCst);
        assert!(has_moved, "the moves did not finish");
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    print_measurement(began.elapsed(), stats);

    let sizes = groups.each_ref().map(size_of_group);
    let total_keys: usize = sizes.iter().map(|size| size.keys).sum();
    assert_eq!(sizes.map(|size| size.slots), [5462, 5461, 5461]);
    assert_eq!(total_keys, tags * KEYS_PER_TAG + clients);

    take_snapshots(&groups);
    drop(controller);
    drop(groups);
    assert_eq!(start_groups().each_ref().map(size_of_group), sizes);
}

#[virtual_time::test]
fn a_group_refuses_invalid_requests() {
    let dir = tempfile::tempdir().unwrap();
    let group = start_group(dir.path(), 1, Group::standalone);
    let mut clerk = Clerk::standalone(group.ends());
    increment_to(&mut clerk, "k", 1);

    let too_long = vec![0; 9 << 20];
    for (ops, expected) in [
        (vec![], "needs a key"),
        (vec![Op::DbSize], "executes only"),
        (vec![Op::Del { keys: vec!["a".into(), "b".into()] }], "{tag}"),
        (vec![Op::Put { key: "k".into(), value: too_long.into() }], "8388608"),
    ] {
        let error = clerk.execute(ops, deadline()).unwrap_err();
        assert_matches!(&error, Error::Invalid(reason) if reason.contains(expected), "{error}");
    }

    // The key was written without a version.
    assert_matches!(clerk.put_versioned(b"k", b"v", 1, deadline()), Err(Error::Invalid(_)));
    increment_to(&mut clerk, "k", 2);
}

#[virtual_time::test]
fn the_keys_of_a_standalone_group_move_although_the_migrator_dies() {
    let dir = tempfile::tempdir().unwrap();
    let groups =
        [start_group(dir.path(), 1, Group::standalone), start_group(dir.path(), 2, Group::new)];
    let [old, new] = &groups;
    let mut standalone_clerk = Clerk::standalone(old.ends());
    increment_to(&mut standalone_clerk, "k", 1);

    // Replace group 1 by group 2, whose addresses are wrong at first.
    let connect = connect_to(&groups);
    let controller = start_controller(dir.path(), &connect);
    let mut admin = ControllerClerk::new(controller.ends());
    admin.change(Change::join(GroupId(1), &old.addresses), deadline()).unwrap();
    admin.change(Change::join(GroupId(2), ["mistyped"]), deadline()).unwrap();
    admin.change(Change::Leave(vec![GroupId(1)]), deadline()).unwrap();
    admin.set_servers(GroupId(2), &new.addresses, deadline()).unwrap();

    // Once the first slots have arrived, kill the controller's leader, which runs the migrator.
    let move_deadline = deadline();
    while size_of_group(new).slots == 0 {
        assert!(Instant::now() < move_deadline, "no slot arrived");
    }
    let observer = controller.server(PeerId(1)).replicated();
    let (_, leader) = observer.wait_for_leader((0, None), deadline());
    controller.server(leader.unwrap()).kill();

    assert!(wait_until_settled(&mut admin), "the moves did not finish");
    assert_eq!(size_of_group(old), GroupSize { keys: 0, slots: 0 });
    assert_eq!(size_of_group(new), GroupSize { keys: 1, slots: SLOTS.into() });
    increment_to(&mut Clerk::new(admin, connect), "k", 2);

    // The old group no longer serves the key.
    let soon = Instant::now() + Duration::from_millis(100);
    assert_eq!(standalone_clerk.get(b"k", soon), Err(Error::NotExecuted));
}

#[virtual_time::test]
fn a_standalone_group_stays_standalone_when_it_is_restarted_as_an_ordinary_group() {
    let dir = tempfile::tempdir().unwrap();

    let group = start_group(dir.path(), 1, Group::standalone);
    increment_to(&mut Clerk::standalone(group.ends()), "k", 1);
    drop(group);

    let group = start_group(dir.path(), 1, Group::new);
    increment_to(&mut Clerk::standalone(group.ends()), "k", 2);
}

#[virtual_time::test]
fn a_change_that_is_stuck_on_wrong_addresses_continues_once_they_are_corrected() {
    let dir = tempfile::tempdir().unwrap();
    let groups =
        [start_group(dir.path(), 1, Group::standalone), start_group(dir.path(), 2, Group::new)];
    let [store, joining] = &groups;

    // The first attempt to connect shows that the migrator has started.
    let (on_connect, connection_attempts) = std::sync::mpsc::channel();
    let connect_to_groups = connect_to(&groups);
    let connect: Connect = Arc::new(move |group, address| {
        _ = on_connect.send(());
        connect_to_groups(group, address)
    });
    let new_controller = || StoredController::new(4, store.ends(), connect.clone()).unwrap();
    let mut first = new_controller();
    let mut second = new_controller();

    let mistyped_join = Change::join(GroupId(2), ["mistyped"]);
    let next = first.query(deadline()).unwrap().changed(&mistyped_join).unwrap();
    thread::scope(|scope| {
        scope.spawn(|| first.change_to(&next, deadline()).unwrap());
        connection_attempts.recv_timeout(TIMEOUT).unwrap();

        let result = second.set_servers(GroupId(2), &joining.addresses, deadline());
        assert_matches!(result, Ok(()) | Err(Error::UnknownResult));
    });

    let for_unknown_group = second.set_servers(GroupId(9), &joining.addresses, deadline());
    assert_matches!(for_unknown_group, Err(Error::Invalid(_)));
    increment_to(&mut Clerk::new(second, connect), "k", 1);
}
