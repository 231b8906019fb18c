//! A store of 16,384 shards over TCP and on disk, with the default options.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use oarlock_kvserver::{Answer, Op};
use oarlock_raft::{Cluster, PeerId, ReplicatedOptions};
use oarlock_rpc::tcp::{EndOptions, Identity, Listener, ServerOptions, TcpEnd, TcpServer};
use oarlock_rpc::{End, Router};
use oarlock_shards::{
    Change, Clerk, Connect, Controller, ControllerClerk, ControllerServer, Directory, Error, Group,
    GroupId, GroupServer, SLOTS, StoredController,
};
use oarlock_storage::{DiskOptions, DiskPersister, Persister};

const PATIENCE: Duration = Duration::from_secs(120);
/// The keys that fill the store are written so many at a time, each with a KiB.
const KEYS_PER_TAG: usize = 64;

fn deadline() -> Instant {
    Instant::now() + PATIENCE
}

fn end(options: EndOptions) -> Arc<dyn End> {
    Arc::new(TcpEnd::connect(options).unwrap())
}

/// The three members of a group, or of the controller.
struct Members<S> {
    addresses: Vec<String>,
    servers: Vec<(TcpServer, S)>,
}

impl<S> Members<S> {
    fn start(
        dir: &Path,
        cluster_id: u64,
        open: impl Fn(PeerId, Cluster, Box<dyn Persister>) -> (Router, S),
    ) -> Self {
        let listeners = [(); 3].map(|()| Listener::bind("127.0.0.1:0").unwrap());
        let addresses: Vec<_> =
            listeners.iter().map(|l| l.local_addr().unwrap().to_string()).collect();
        let start = |(node_id, listener)| {
            let (me, identity) = (PeerId(node_id), Identity { cluster_id, node_id });
            let others = (1..).zip(&addresses).filter(|(id, _)| *id != node_id);
            let peers =
                others.map(|(id, at)| (PeerId(id), end(EndOptions::peer(at, identity, id))));
            let dir = dir.join(format!("{cluster_id}-{node_id}"));
            let disk = DiskPersister::open(&dir, DiskOptions::new(node_id)).unwrap();
            let (services, server) = open(me, Cluster::of(me, peers.collect()), Box::new(disk));
            let services = Arc::new(services);
            let options =
                ServerOptions::new(identity).serve_peers(services.clone()).serve_clients(services);
            (TcpServer::listen(listener, options).unwrap(), server)
        };
        Self { servers: (1..).zip(listeners).map(start).collect(), addresses }
    }

    fn ends(&self) -> Vec<Arc<dyn End>> {
        self.addresses.iter().map(|address| end(EndOptions::client(address))).collect()
    }
}

fn group(dir: &Path, id: u64, make: fn(GroupId) -> Group) -> Members<GroupServer> {
    Members::start(dir, id, |me, cluster, disk| {
        let server =
            GroupServer::open(me, cluster, disk, make(GroupId(id)), ReplicatedOptions::default())
                .unwrap();
        (server.services(), server)
    })
}

fn controller(dir: &Path, connect: &Connect) -> Members<ControllerServer> {
    Members::start(dir, 100, |me, cluster, disk| {
        let (machine, options) = (Controller::new(SLOTS).unwrap(), ReplicatedOptions::default());
        let server =
            ControllerServer::open(me, cluster, disk, machine, options, connect.clone()).unwrap();
        (server.services(), server)
    })
}

/// All clerks share one end to each server.
fn connect_to(groups: &[Members<GroupServer>]) -> Connect {
    let ends = groups.iter().flat_map(|group| group.addresses.iter().cloned().zip(group.ends()));
    let ends: std::collections::BTreeMap<_, _> = ends.collect();
    Arc::new(move |_, address| ends.get(address).cloned())
}

#[expect(clippy::disallowed_methods, reason = "a test may poll")]
fn settles(admin: &mut ControllerClerk) -> bool {
    let deadline = deadline();
    while admin.placement(deadline).is_ok_and(|placement| placement.next.is_some()) {
        thread::sleep(Duration::from_millis(20));
    }
    Instant::now() < deadline
}

fn fill(clerk: &mut Clerk, tag: usize) {
    let pair = |i| (format!("{{{tag}}}{i}").as_str().into(), vec![7; 1024].into());
    clerk
        .execute(vec![Op::MSet { pairs: (0..KEYS_PER_TAG).map(pair).collect() }], deadline())
        .unwrap();
}

fn count_up(clerk: &mut Clerk, key: &str, expected: i64) {
    let answers = clerk.execute(vec![Op::IncrBy { key: key.into(), by: 1 }], deadline()).unwrap();
    assert_eq!(answers[0], Answer::Integer(expected), "{key}");
}

/// Counts in `key` until `done`, and once more. Returns the count, and the longest time that a call took.
fn count_until(mut clerk: Clerk, key: &str, done: &AtomicBool) -> (i64, Duration) {
    let (mut count, mut longest) = (0, Duration::ZERO);
    loop {
        let (is_last, began) = (done.load(Ordering::SeqCst), Instant::now());
        count += 1;
        count_up(&mut clerk, key, count);
        longest = longest.max(began.elapsed());
        if is_last {
            return (count, longest);
        }
    }
}

/// How many keys a group holds, and how many slots it owns.
fn holdings(group: &Members<GroupServer>) -> (usize, usize) {
    let (_, any) = &group.servers[0];
    let count = |state: &Group| {
        (
            state.store().records(0..SLOTS, None).count(),
            (0..SLOTS).filter(|&slot| state.owns(slot)).count(),
        )
    };
    let (mut known, deadline) = ((0, None), deadline());
    loop {
        known = any.replicated().wait_for_leader(known, deadline);
        assert!(Instant::now() < deadline, "no leader reads");
        let (_, leader) = &group.servers[known.1.unwrap().0 as usize - 1];
        if let Ok(found) = leader.replicated().read_until(count, deadline) {
            return found;
        }
    }
}

/// With `OARLOCK_SHARDS_MIB` and `OARLOCK_SHARDS_CLIENTS` this is also the measurement of a move.
#[test]
fn a_third_of_the_slots_moves_while_clients_count_and_stays_after_a_restart() {
    let setting = |name, default| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    let (tags, clients) =
        (16 * setting("OARLOCK_SHARDS_MIB", 2), setting("OARLOCK_SHARDS_CLIENTS", 8));
    let dir = tempfile::tempdir().unwrap();
    let groups = [1, 2, 3].map(|id| group(dir.path(), id, Group::new));
    let connect = connect_to(&groups);
    let controller = controller(dir.path(), &connect);
    let ends = controller.ends();
    let clerk = || Clerk::new(ControllerClerk::new(ends.clone()), connect.clone());
    let mut admin = ControllerClerk::new(ends.clone());
    let member = |id: u64| (GroupId(id), groups[id as usize - 1].addresses.clone());
    admin.change(Change::Join([member(1), member(2)].into()), deadline()).unwrap();
    let mut filler = clerk();
    (0..tags).for_each(|tag| fill(&mut filler, tag));
    let take_snapshots = || {
        for (_, server) in groups.iter().flat_map(|group| &group.servers) {
            server.replicated().take_snapshot(PATIENCE).unwrap();
        }
    };
    take_snapshots();

    let (done, began) = (&AtomicBool::new(false), Instant::now());
    let (counts, mut pauses): (Vec<_>, Vec<_>) = thread::scope(|scope| {
        let client = |i| scope.spawn(move || count_until(clerk(), &format!("counter {i}"), done));
        let clients: Vec<_> = (0..clients).map(client).collect();
        let has_moved = admin.change(Change::Join([member(3)].into()), deadline()).is_ok()
            && settles(&mut admin);
        done.store(true, Ordering::SeqCst);
        assert!(has_moved, "the moves did not finish");
        clients.into_iter().map(|client| client.join().unwrap()).unzip()
    });
    pauses.sort();
    let (took, writes) = (began.elapsed(), counts.iter().sum::<i64>());
    let (median, longest) = (pauses[clients / 2], pauses[clients - 1]);
    println!(
        "moved in {took:.1?} beside {writes} writes; longest call of a key: {median:.0?} in the median, {longest:.0?} at most"
    );

    let before = groups.each_ref().map(holdings);
    assert_eq!(before.map(|(_, slots)| slots), [5462, 5461, 5461]);
    assert_eq!(before.iter().map(|(keys, _)| keys).sum::<usize>(), tags * KEYS_PER_TAG + clients);
    take_snapshots();
    drop((controller, groups));
    assert_eq!([1, 2, 3].map(|id| holdings(&group(dir.path(), id, Group::new))), before);
}

#[test]
fn a_standalone_group_refuses_wrong_requests_and_hands_its_keys_over_though_the_migrator_dies() {
    let dir = tempfile::tempdir().unwrap();
    let groups = [group(dir.path(), 1, Group::standalone), group(dir.path(), 2, Group::new)];
    let mut alone = Clerk::standalone(groups[0].ends());
    count_up(&mut alone, "k", 1);
    for (ops, reason) in [
        (vec![], "needs a key"),
        (vec![Op::DbSize], "executes only"),
        (vec![Op::Del { keys: vec!["a".into(), "b".into()] }], "{tag}"),
        (vec![Op::Put { key: "k".into(), value: vec![0; 9 << 20].into() }], "8388608"),
    ] {
        let error = alone.execute(ops, deadline()).unwrap_err();
        assert!(matches!(&error, Error::Invalid(why) if why.contains(reason)), "{error}");
    }
    assert!(matches!(alone.put_versioned(b"k", b"v", 1, deadline()), Err(Error::Invalid(_))));

    let connect = connect_to(&groups);
    let controller = controller(dir.path(), &connect);
    let mut admin = ControllerClerk::new(controller.ends());
    admin.change(Change::join(GroupId(1), &groups[0].addresses), deadline()).unwrap();
    admin.change(Change::join(GroupId(2), ["mistyped"]), deadline()).unwrap();
    admin.change(Change::Leave(vec![GroupId(1)]), deadline()).unwrap();
    admin.set_servers(GroupId(2), &groups[1].addresses, deadline()).unwrap();
    let deadline_of_move = deadline();
    while holdings(&groups[1]).1 == 0 {
        assert!(Instant::now() < deadline_of_move, "no slot arrives");
    }
    let (_, leader) = controller.servers[0].1.replicated().wait_for_leader((0, None), deadline());
    controller.servers[leader.unwrap().0 as usize - 1].1.kill();
    assert!(settles(&mut admin));
    assert_eq!(groups.each_ref().map(holdings), [(0, 0), (1, SLOTS.into())]);
    count_up(&mut Clerk::new(admin, connect), "k", 2);
    assert_eq!(
        alone.get(b"k", Instant::now() + Duration::from_millis(100)),
        Err(Error::NotExecuted)
    );
}

#[test]
fn a_group_stays_what_it_was_at_its_first_entry() {
    let dir = tempfile::tempdir().unwrap();
    for (count, make) in (1..).zip([Group::standalone, Group::new]) {
        let group = group(dir.path(), 1, make);
        count_up(&mut Clerk::standalone(group.ends()), "k", count);
    }
}

#[test]
fn a_change_that_waits_for_wrong_addresses_goes_on_once_they_are_corrected() {
    let dir = tempfile::tempdir().unwrap();
    let groups = [group(dir.path(), 1, Group::standalone), group(dir.path(), 2, Group::new)];
    let (dialled, has_dialled) = std::sync::mpsc::channel();
    let known = connect_to(&groups);
    let connect: Connect = Arc::new(move |group, address| {
        _ = dialled.send(());
        known(group, address)
    });
    let [mut first, mut second] =
        [(); 2].map(|()| StoredController::new(4, groups[0].ends(), connect.clone()).unwrap());
    let next =
        first.query(deadline()).unwrap().changed(&Change::join(GroupId(2), ["mistyped"])).unwrap();
    thread::scope(|scope| {
        scope.spawn(|| first.change_to(&next, deadline()).unwrap());
        has_dialled.recv_timeout(PATIENCE).unwrap();
        let set = second.set_servers(GroupId(2), &groups[1].addresses, deadline());
        assert!(matches!(set, Ok(()) | Err(Error::UnknownResult)), "{set:?}");
    });
    assert!(matches!(
        second.set_servers(GroupId(9), &groups[1].addresses, deadline()),
        Err(Error::Invalid(_))
    ));
    count_up(&mut Clerk::new(second, connect), "k", 1);
}
