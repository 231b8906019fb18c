//! The two lanes of an end. The bulk lane is connected on first use, and never delays the urgent
//! lane.

use std::io::{self, Read, Write};
use std::sync::atomic::AtomicBool;

use super::*;
use crate::Lane;
use crate::tcp::stream::Stream;
use crate::tcp::{frame, handshake};

/// Blocks on each bulk message, as a slow disk would, until the test sets the flag.
struct SlowReader(AtomicBool);

impl Service for SlowReader {
    fn handle(&self, _: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if args.len() > 1000 {
            let started = Instant::now();
            while !self.0.load(Ordering::SeqCst) && started.elapsed() < WAIT_TIMEOUT {
                std::thread::sleep(Duration::from_millis(1));
            }
        }
        reply.reply(vec![]);
        Ok(())
    }
}

/// Heartbeats get through while 64 MiB wait for a handler that is stuck on the first message.
#[virtual_time::test]
fn heartbeats_pass_while_a_large_transfer_is_stuck() {
    let service = Arc::new(SlowReader(AtomicBool::new(false)));
    let fixture = Fixture::with(|options| options.serve_peers(service.clone()));
    let end = fixture.end();
    let outcomes = Outcomes::default();
    for _ in 0..16 {
        end.start(BULK_ECHO, vec![1; 4 << 20], outcomes.completion());
    }

    let mut round_trips: Vec<Duration> = (0..200)
        .map(|_| {
            let started = Instant::now();
            assert_eq!(end.call(ECHO, vec![1]).wait(), Some(vec![]));
            started.elapsed()
        })
        .collect();
    assert_eq!(outcomes.count(), 0, "the transfer is still stuck");
    round_trips.sort();
    assert!(round_trips[100] < Duration::from_millis(100), "median {:?}", round_trips[100]);
    service.0.store(true, Ordering::SeqCst);
    eventually("the transfer is done", || outcomes.count() == 16);
    assert!(outcomes.0.lock().iter().all(|outcome| outcome.as_deref() == Some(&[])));
}

/// A peer's heartbeats must reach the service while a long reply to that peer is unsent. Memory must stay bounded too,
/// so reading pauses at `unsent_bytes_max`.
#[virtual_time::test]
fn urgent_calls_of_a_peer_are_read_until_its_unsent_replies_reach_the_limit() {
    // Much more than the socket's buffers hold.
    const LEN: usize = 16 << 20;
    let fixture = Fixture::with(|mut options| {
        options.unsent_bytes_max = 2 * LEN + LEN / 4;
        options
    });
    let mut stream = Stream::from(fixture.stream());
    let hello = fixture.peer_options().hello(Lane::Urgent);
    handshake::initiate(&mut stream, &hello, None, Instant::now() + WAIT_TIMEOUT).unwrap();
    let peer = stream.split(None).socket;
    peer.set_nodelay(true).unwrap();
    peer.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();

    // The server decides whether to pause after it has handled a call, so only the second call of a pair shows a pause.
    let send_two_calls = |first_id: u64| {
        let frames = [first_id, first_id + 1].map(|id| frame::request(id, KEEP.name, &[]).unwrap());
        (&peer).write_all(&frames.concat()).unwrap();
    };
    let reply_to_two_calls = |len: usize| {
        for (_, slot) in fixture.service.take_kept(2) {
            slot.reply(vec![0; len]);
        }
    };

    send_two_calls(1);
    reply_to_two_calls(LEN / 2);
    send_two_calls(3);
    eventually("calls are read behind long replies", || fixture.service.kept.lock().len() == 2);

    reply_to_two_calls(LEN);
    send_two_calls(5);
    std::thread::sleep(Duration::from_millis(200));
    assert!(fixture.service.kept.lock().len() < 2, "reading continued beyond the limit");

    // Reading resumes as soon as the backlog is below the limit, although a long reply is still unsent.
    io::copy(&mut (&peer).take((LEN + LEN / 2) as u64), &mut io::sink()).unwrap();
    eventually("reading resumes", || fixture.service.kept.lock().len() == 2);
}

#[cfg(target_os = "linux")]
#[virtual_time::test]
fn the_bulk_lane_connects_when_it_is_first_used() {
    let fixture = Fixture::new();
    let end = fixture.end();
    let readers = format!("rpc{}-in", fixture.me.node_id);
    assert_eq!(end.call(ECHO, vec![1]).wait(), Some(vec![1]));
    eventually("one connection is served", || threads_named(&readers) == 1);
    assert_eq!(end.call(BULK_ECHO, vec![1]).wait(), Some(vec![1]));
    eventually("two connections are served", || threads_named(&readers) == 2);
}
