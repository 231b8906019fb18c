//! Dropping ends and servers, from any thread: every call ends and every thread is joined promptly.

use super::*;
use crate::Call;

#[virtual_time::test]
fn dropping_an_end_ends_its_calls() {
    let fixture = Fixture::new();
    let end = fixture.end();
    let outcomes = Outcomes::default();
    for i in 0..1000 {
        let method = if i % 2 == 0 { KEEP } else { Method::bulk(KEEP.name) };
        end.start(method, vec![1; 100], outcomes.completion());
    }

    let started = Instant::now();
    drop(end);
    assert!(started.elapsed() < WAIT_TIMEOUT);
    assert_eq!(outcomes.count(), 1000, "on return, every completion has run once");
    assert!(outcomes.all_none());
}

/// A completion drops the last reference to its own end. The drop joins every thread except the one
/// that runs the completion.
#[virtual_time::test]
fn the_last_owner_may_be_a_completion() {
    let fixture = Fixture::new();
    let end = Arc::new(fixture.end());
    let (call, done) = Call::pair();
    let owner = Arc::clone(&end);
    let completion = Completion::new(move |outcome| {
        eventually("the test has let go", || Arc::strong_count(&owner) == 1);
        drop(owner);
        done.complete(outcome);
    });
    end.start(ECHO, vec![5], completion);
    drop(end);
    assert_eq!(call.wait(), Some(vec![5]));
}

/// A timed-out completion drops the last reference to its end, on the timer thread.
#[virtual_time::test]
fn the_last_owner_may_be_a_completion_whose_time_is_up() {
    let fixture = Fixture::new();
    let mut options = fixture.peer_options();
    options.call_timeout = Duration::from_millis(50);
    let end = Arc::new(TcpEnd::connect(options).unwrap());
    let (call, done) = Call::pair();
    let owner = Arc::clone(&end);
    let completion = Completion::new(move |outcome| {
        eventually("the test has let go", || Arc::strong_count(&owner) == 1);
        drop(owner);
        done.complete(Some(vec![u8::from(outcome.is_none())]));
    });
    end.start(KEEP, vec![], completion);
    drop(end);
    assert_eq!(call.wait(), Some(vec![1]));
}

/// A handler shuts its own server down, which joins every thread except the handler's.
#[virtual_time::test]
fn a_handler_may_shut_its_server_down() {
    struct SelfStopping(Mutex<Option<TcpServer>>);
    impl Service for SelfStopping {
        fn handle(&self, _: &str, _: &[u8], _: Completion) -> Result<(), UnknownMethod> {
            drop(self.0.lock().take());
            Ok(())
        }
    }

    let me = node(fresh_id());
    let service = Arc::new(SelfStopping(Mutex::new(None)));
    let options = ServerOptions::new(me).serve_peers(service.clone());
    let server = TcpServer::bind("127.0.0.1:0", options).unwrap();
    let address = server.local_addr().unwrap().to_string();
    *service.0.lock() = Some(server);
    let end = patient(EndOptions::peer(address, node(fresh_id()), me.node_id));
    assert_eq!(end.call(ECHO, vec![]).wait(), None);
    assert!(service.0.lock().is_none());
}

#[virtual_time::test]
fn an_idle_server_shuts_down_promptly_and_its_port_is_free() {
    let started = Instant::now();
    let mut address: SocketAddr = "127.0.0.1:0".parse().unwrap();
    for _ in 0..20 {
        let options = ServerOptions::new(node(fresh_id()));
        let Ok(server) = TcpServer::bind(address, options) else {
            // Some other socket of this machine was given the port.
            address.set_port(0);
            continue;
        };
        address = server.local_addr().unwrap();
        server.shutdown();
        server.shutdown();
        assert!(TcpStream::connect(address).is_err(), "the listener is closed");
    }
    assert!(started.elapsed() < WAIT_TIMEOUT);
}

#[virtual_time::test]
fn a_server_that_is_stopped_closes_the_streams_it_is_given() {
    use std::io::Read;
    let fixture = Fixture::new();
    fixture.server.shutdown();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    fixture.server.serve_stream(listener.accept().unwrap().0);
    assert_eq!(stream.read(&mut [0]).unwrap(), 0);
}

/// Connections open and close with calls in flight. Afterwards no thread of either side remains.
#[cfg(target_os = "linux")]
#[virtual_time::test]
fn no_thread_is_left_behind() {
    let initiator = node(fresh_id());
    let fixture = Fixture::new();
    let names = [initiator, fixture.me].map(|who| format!("rpc{}-", who.node_id));
    for round in 0..20 {
        let options = EndOptions::peer(fixture.addr().to_string(), initiator, fixture.me.node_id);
        let end = patient(options);
        if round % 4 != 0 {
            assert_eq!(end.call(ECHO, vec![1]).wait(), Some(vec![1]));
            assert_eq!(end.call(BULK_ECHO, vec![1]).wait(), Some(vec![1]));
        }
        end.start(KEEP, vec![], Outcomes::default().completion());
        let count = if round % 4 == 0 { 2 } else { 3 };
        eventually("the end has a thread for its timer, and one for each lane in use", || {
            threads_named(&names[0]) == count
        });
        drop(end);
        eventually("the end's threads are gone", || threads_named(&names[0]) == 0);
    }

    let ends: Vec<TcpEnd> = (0..5).map(|_| fixture.end()).collect();
    for end in &ends {
        assert_eq!(end.call(ECHO, vec![1]).wait(), Some(vec![1]));
    }

    let count_is = |count| threads_named(&names[1]) == count;
    eventually("there is an acceptor, and one thread a connection", || count_is(6));

    // A long reply needs a writer, which ends when it has no work.
    let long = vec![1; 4 << 20];
    for _ in 0..2 {
        assert_eq!(ends[0].call(ECHO, long.clone()).wait().as_ref(), Some(&long));
        eventually("the writer has ended", || count_is(6));
    }
    fixture.server.shutdown();
    eventually("the server's threads are gone", || threads_named(&names[1]) == 0);
}

/// A listener with a full backlog answers no connection attempt. Dropping the end must interrupt the connection
/// attempt.
#[cfg(target_os = "linux")]
#[test]
fn a_drop_interrupts_a_connection_attempt() {
    use socket2::{Domain, Socket, Type};
    let listener = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
    listener.bind(&any.into()).unwrap();
    listener.listen(0).unwrap();
    let address = listener.local_addr().unwrap().as_socket().unwrap();
    let short = Duration::from_millis(100);
    let mut fillers = Vec::new();
    while let Ok(filler) = TcpStream::connect_timeout(&address, short) {
        fillers.push(filler);
        assert!(fillers.len() < 50, "the queue does not fill up");
    }

    let mut options = EndOptions::client(address.to_string());
    options.connect_timeout = 10 * WAIT_TIMEOUT;
    let end = TcpEnd::connect(options).unwrap();
    let outcomes = Outcomes::default();
    end.start(ECHO, vec![1], outcomes.completion());
    std::thread::sleep(short);
    assert_eq!(outcomes.count(), 0, "the call waits for the connection");
    let started = Instant::now();
    drop(end);
    assert!(started.elapsed() < WAIT_TIMEOUT);
    assert_eq!(outcomes.count(), 1);
}

/// The look-up of this name never ends: see `names.rs`.
#[virtual_time::test]
fn a_drop_does_not_wait_for_a_name_server_that_is_down() {
    let end = TcpEnd::connect(EndOptions::client("name-server-is-down:1")).unwrap();
    let outcomes = Outcomes::default();
    end.start(ECHO, vec![1], outcomes.completion());
    std::thread::sleep(Duration::from_millis(100));
    let started = Instant::now();
    drop(end);
    assert!(started.elapsed() < Duration::from_secs(3), "{:?}", started.elapsed());
    assert_eq!(outcomes.count(), 1);
}
