//! Counts and lists of two front ends, whose calls a test can delay or lose.

use std::io::{ErrorKind, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Instant;

use oarlock_rpc::{Completion, End, Method, Service};
use oarlock_sync::threads::Thread;

use super::port::{Port, exchange, expect_replies, read_all};
use super::subscribers::array;
use super::*;
use crate::heartbeat::Heartbeat;
use crate::resp::server_state::announcer::{Announcer, Counting, Outcome, PEER_TIMEOUT};
use crate::resp::server_state::awaited::BARRIER_MAX;
use crate::resp::server_state::question::Question;
use crate::resp::server_state::tallies::{Announcement, LIFETIME, Subject, Tallies};

type Call = (Method, Vec<u8>, Completion);

/// The way to one node.
#[derive(Default)]
struct Route {
    /// `None` while the node is down.
    service: Mutex<Option<Arc<Exchange>>>,
    /// If present, calls wait here.
    delayed: Mutex<Option<Vec<Call>>>,
}

impl End for Route {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        if let Some(delayed) = &mut *self.delayed.lock() {
            return delayed.push((method, args, done));
        }
        if let Some(service) = &*self.service.lock() {
            service.handle(method.name, &args, done).unwrap();
        }
    }
}

impl Route {
    fn pause(&self) {
        *self.delayed.lock() = Some(Vec::new());
    }

    fn resume(&self) {
        let delayed = self.delayed.lock().take().unwrap();
        for (method, args, done) in delayed {
            self.start(method, args, done);
        }
    }
}

/// The nodes 1 and 2. Each has a store of its own, so no message crosses.
pub(super) struct Pair {
    pub(super) ports: [Port; 2],
    routes: [Arc<Route>; 2],
    _threads: [[Thread; 2]; 2],
}

impl Pair {
    pub(super) fn start() -> Self {
        let routes = <[Arc<Route>; 2]>::default();
        let ports = [0, 1].map(|nth| {
            let store = Arc::new(TestStore::default());
            let front = FrontEnd::new(Arc::clone(&store) as _, RespOptions::default());
            let service = Exchange::new(PeerId(nth as u64 + 1), Arc::clone(&front));
            *routes[nth].service.lock() = Some(service);
            let socket = TcpListener::bind("127.0.0.1:0").unwrap();
            let listener = RespListener::start(socket, Arc::clone(&front), None).unwrap();
            Port { store, front, listener }
        });
        let threads = [0, 1].map(|nth| {
            let other = (PeerId(2 - nth as u64), Arc::clone(&routes[1 - nth]) as Arc<dyn End>);
            let service = routes[nth].service.lock().clone().unwrap();
            let heartbeat = Heartbeat::new(move || [other.clone()].into());
            [service.start(&heartbeat).unwrap(), heartbeat.start(PeerId(nth as u64 + 1)).unwrap()]
        });
        Self { ports, routes, _threads: threads }
    }
}

/// The id of the first client of node 2.
const FIRST_AT_SECOND: u64 = 100_000_000_001;

fn has_no_reply(client: &TcpStream) -> bool {
    client.set_nonblocking(true).unwrap();
    let peeked = client.peek(&mut [0]);
    client.set_nonblocking(false).unwrap();
    peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

#[virtual_time::test]
fn subscribers_count_at_every_node_from_their_reply_on() {
    let Pair { ports: [first, second], .. } = &Pair::start();
    let mut by_name = second.subscriber("subscribe", "news");
    let _others = [
        second.subscriber("psubscribe", "n*"),
        second.subscriber("psubscribe", "x*"),
        second.subscriber("ssubscribe", "news"),
        first.subscriber("psubscribe", "n*"),
        first.subscriber("subscribe", "news"),
        second.subscriber("subscribe", "more"),
    ];

    let client = &mut first.connect();
    exchange(
        client,
        "PUBLISH news a\r\nSPUBLISH news b\r\nPUBSUB NUMPAT\r\n",
        ":4\r\n:1\r\n:2\r\n",
    );
    exchange(client, "PUBSUB NUMSUB news no\r\n", &array("news :2 no :0"));
    exchange(client, "PUBSUB CHANNELS\r\n", &array("more news"));
    exchange(
        client,
        "MULTI\r\nPUBSUB SHARDCHANNELS\r\nPUBSUB CHANNELS m*\r\n",
        "+OK\r\n+QUEUED\r\n+QUEUED\r\n",
    );
    exchange(client, "EXEC\r\n", &format!("*2\r\n{}{}", array("news"), array("more")));

    exchange(&mut by_name, "UNSUBSCRIBE\r\n", &array("unsubscribe news :0"));
    exchange(client, "PUBSUB NUMSUB news\r\n", &array("news :1"));
}

#[virtual_time::test]
fn the_reply_to_subscribe_waits_for_the_other_nodes_and_keeps_its_place() {
    let Pair { ports: [first, _], routes, .. } = &Pair::start();
    let paused_at = Instant::now();
    routes[1].pause();
    let mut subscriber = first.connect();
    subscriber.write_all(b"SUBSCRIBE a\r\nSUBSCRIBE b\r\nPING x\r\n").unwrap();
    first.wait_for_info("pubsub_channels", |channels| channels == 2);
    exchange(&mut first.connect(), "PUBLISH a hello\r\n", ":1\r\n");
    assert!(has_no_reply(&subscriber) || paused_at.elapsed() >= PEER_TIMEOUT / 2);

    routes[1].resume();
    expect_replies(&mut subscriber, &(array("subscribe a :1") + &array("subscribe b :2")));
    subscriber.write_all(b"PING y\r\nQUIT\r\n").unwrap();
    let rest = read_all(subscriber);
    assert!(rest.contains(&array("message a hello")) && rest.contains(&array("pong x")), "{rest}");
}

#[virtual_time::test]
fn a_client_is_shown_as_blocked_once_the_other_nodes_know_its_key_or_are_late() {
    let Pair { ports: [first, _], routes, .. } = &Pair::start();
    let paused_at = Instant::now();
    routes[1].pause();
    let mut blocked = first.connect();
    blocked.write_all(b"BLPOP q 0\r\n").unwrap();
    first.wait_for_info("blocked_clients", |clients| clients == 1);
    assert!(paused_at.elapsed() >= BARRIER_MAX);
}

#[virtual_time::test]
fn a_node_that_hangs_or_is_down_is_left_out() {
    let Pair { ports: [first, second], routes, .. } = &Pair::start();
    let _remote = second.subscriber("subscribe", "remote");
    routes[1].pause();
    exchange(&mut first.connect(), "PUBSUB CHANNELS\r\n", "*0\r\n");
    let _own = first.subscriber("subscribe", "own");
    exchange(&mut first.connect(), "PUBSUB CHANNELS\r\n", &array("own"));

    *routes[1].service.lock() = None;
    routes[1].resume();
    exchange(&mut first.connect(), "PUBSUB CHANNELS\r\n", &array("own"));
}

#[virtual_time::test]
fn the_counts_of_all_nodes_add_up_for_a_cluster_client_that_asks_each() {
    let Pair { ports: [first, second], .. } = &Pair::start();
    let mut subscriber = second.connect();
    exchange(&mut subscriber, "CLIENT SETNAME ioredis-cluster(subscriber)\r\n", "+OK\r\n");
    exchange(&mut subscriber, "SUBSCRIBE a\r\n", &array("subscribe a :1"));
    exchange(&mut first.connect(), "PUBSUB NUMSUB a\r\n", &array("a :0"));
    exchange(&mut second.connect(), "PUBSUB NUMSUB a\r\n", &array("a :1"));

    let _plain = second.subscriber("subscribe", "b");
    let asker = &mut first.connect();
    exchange(asker, "PUBSUB NUMSUB b\r\nREADONLY\r\n", &(array("b :1") + "+OK\r\n"));
    exchange(asker, "PUBSUB NUMSUB b\r\n", &array("b :0"));
}

#[virtual_time::test]
fn a_client_of_another_node_is_listed_unblocked_and_killed() {
    let Pair { ports: [first, second], .. } = &Pair::start();
    let id = FIRST_AT_SECOND;
    let mut worker = second.connect();
    exchange(&mut worker, "CLIENT ID\r\nBLPOP q 0\r\n", &format!(":{id}\r\n"));
    second.wait_for_info("blocked_clients", |clients| clients == 1);

    let list: String = redis::cmd("CLIENT").arg("LIST").query(&mut first.redis("")).unwrap();
    assert!(list.starts_with("id=1 ") && list.contains(&format!("\nid={id} ")), "{list}");

    let admin = &mut first.connect();
    exchange(admin, &format!("CLIENT UNBLOCK {id}\r\n").repeat(2), ":1\r\n:0\r\n");
    expect_replies(&mut worker, "*-1\r\n");
    exchange(admin, &format!("CLIENT KILL {}\r\n", worker.local_addr().unwrap()), "+OK\r\n");
    assert_eq!(read_all(worker), "");
}

#[virtual_time::test]
fn a_transaction_kills_a_client_of_another_node_only_if_it_is_executed() {
    let Pair { ports: [first, second], .. } = &Pair::start();
    let mut victim = second.connect();
    exchange(&mut victim, "PING\r\n", "+PONG\r\n");
    let kill = format!("MULTI\r\nCLIENT KILL ID {FIRST_AT_SECOND}\r\nEXEC\r\n");

    let admin = &mut first.connect();
    exchange(admin, "WATCH k\r\nSET k v\r\n", "+OK\r\n+OK\r\n");
    exchange(admin, &kill, "+OK\r\n+QUEUED\r\n*-1\r\n");
    for _ in 0..2 {
        exchange(&mut victim, "PING\r\n", "+PONG\r\n");
    }
    exchange(admin, &kill, "+OK\r\n+QUEUED\r\n*1\r\n:1\r\n");
    assert_eq!(read_all(victim), "");
}

/// Passes announcements from node 1 to node 2, from a renewal on until none is due.
fn announce_all(announcer: &Announcer, tallies: &Tallies, now: Instant) {
    let mut at_renewal = true;
    while announcer.is_due(PeerId(2), std::mem::take(&mut at_renewal)) {
        let is_taken = tallies.take(announcer.take(PeerId(1), PeerId(2)), usize::MAX, now);
        announcer.on_outcome(PeerId(2), if is_taken { Outcome::Taken } else { Outcome::Refused });
    }
}

#[virtual_time::test]
fn subscriber_counts_are_correct_one_renewal_after_any_message_loss_or_restart() {
    const CHANNELS: usize = 3000;
    for seed in 0..10 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let announcer = Announcer::default();
        announcer.set_nodes(&[PeerId(2)].into());
        let mut tallies = Tallies::default();
        let mut counts = vec![0; CHANNELS];
        let now = Instant::now();
        for _ in 0..10 {
            for _ in 0..rng.usize(1..CHANNELS) {
                let channel = rng.usize(..CHANNELS);
                let change = if counts[channel] > 0 && rng.bool() { -1 } else { 1 };
                counts[channel] += change;
                announcer.count(Subject::Channel(channel as u64), Counting::OneNode, change);
            }

            let late = announcer.take(PeerId(1), PeerId(2));
            announcer.on_outcome(PeerId(2), Outcome::Unanswered);
            announce_all(&announcer, &tallies, now);
            match rng.u8(..3) {
                0 => tallies = Tallies::default(),
                1 => tallies.expire(now + LIFETIME),
                _ => _ = tallies.take(late, usize::MAX, now),
            }

            announce_all(&announcer, &tallies, now);
            let found =
                (0..CHANNELS as u64).map(|it| i32::try_from(tallies.subscribers(it)).unwrap());
            assert!(found.eq(counts.iter().copied()), "seed {seed}");
        }
    }
}

#[virtual_time::test]
fn a_nodes_subscriber_counts_stay_within_their_memory_and_expire_when_it_is_silent() {
    let now = Instant::now();
    let tallies = Tallies::default();
    let counts = (0..1000).map(|it| (Subject::Channel(it), 1)).collect();
    tallies.take(Announcement { node: PeerId(1), serial: 0, is_first: true, counts }, 1000, now);

    tallies.expire(now + LIFETIME / 2);
    assert_eq!([0, 999].map(|it| tallies.subscribers(it)), [1, 0]);
    tallies.expire(now + LIFETIME);
    assert_eq!(tallies.subscribers(0), 0);
}

#[virtual_time::test]
fn incomplete_subscriber_counts_are_requested_again_only_once_memory_is_free() {
    for (bytes_max, asks_again) in [(1000, true), (20, false)] {
        let tallies = Tallies::default();
        let take = |serial, channels, count| {
            let counts = (0..channels).map(|it| (Subject::Channel(it), count)).collect();
            let announcement =
                Announcement { node: PeerId(1), serial, is_first: serial == 0, counts };
            tallies.take(announcement, bytes_max, Instant::now())
        };
        assert_eq!([take(0, 1000, 1), take(1, 999, 0), take(2, 0, 0)], [true, true, !asks_again]);
    }
}

#[virtual_time::test]
fn a_subscriber_is_withdrawn_when_its_program_comes_to_ask_several_masters() {
    let announcer = Announcer::default();
    let tallies = Tallies::default();
    announcer.set_nodes(&[PeerId(2)].into());
    announcer.count(Subject::Channel(7), Counting::AllMasters, 1);
    for (widest, expected) in [(Counting::AllMasters, 1), (Counting::OneNode, 0)] {
        announcer.set_widest(widest);
        announce_all(&announcer, &tallies, Instant::now());
        assert_eq!(tallies.subscribers(7), expected);
    }
}

#[virtual_time::test]
fn a_node_executes_queued_pauses_and_their_ends_in_order_of_arrival() {
    let pause = Question::Pause { time: Duration::from_secs(600), holds_reads: false };
    for (questions, is_paused) in
        [([Question::Unpause, pause.clone()], true), ([pause, Question::Unpause], false)]
    {
        let front = FrontEnd::new(Arc::new(TestStore::default()) as _, RespOptions::default());
        let service = Exchange::new(PeerId(1), Arc::clone(&front));
        let (replied, replies) = crossbeam_channel::unbounded();
        for question in questions {
            let args = oarlock_rpc::codec::encode(&vec![question]).unwrap();
            let replied = replied.clone();
            let done = Completion::new(move |reply| replied.send(reply.is_some()).unwrap());
            service.handle("Clients.Survey", &args, done).unwrap();
        }

        let _thread = service.start(&Heartbeat::new(Default::default)).unwrap();
        assert_eq!([replies.recv(), replies.recv()], [Ok(true), Ok(true)]);
        assert_eq!(front.is_paused(), is_paused);
    }
}

#[virtual_time::test]
fn a_pause_and_its_end_fail_unless_every_node_confirms_them() {
    let Pair { ports: [first, _], routes, .. } = &Pair::start();
    let mut admin = line_client::Client::of(first);
    *routes[1].service.lock() = None;
    for commands in ["CLIENT PAUSE 1 WRITE", "CLIENT UNPAUSE", "MULTI; CLIENT PAUSE 1; EXEC"] {
        let reply = admin.ask(commands);
        assert!(reply.starts_with("-ERR only 1 of 2 nodes"), "{commands} gives {reply}");
    }
}
