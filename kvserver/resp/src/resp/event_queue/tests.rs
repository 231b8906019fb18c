//! The poller on real sockets.

use std::assert_matches;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use super::poller::{Interest, Poller, Ready};

/// Both ends of a TCP connection.
fn pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    (near, listener.accept().unwrap().0)
}

fn in_ms(ms: u64) -> Instant {
    Instant::now() + Duration::from_millis(ms)
}

#[virtual_time::test]
fn ready_socket_is_reported_by_every_wait_until_it_is_removed() {
    let poller = Poller::new().unwrap();
    let (mut near, mut far) = pair();
    poller.add(&near, 7, Interest { read: true, write: false, end: false }).unwrap();
    assert_eq!(poller.wait(Some(in_ms(1))).unwrap().len(), 0);

    far.write_all(b"x").unwrap();
    for _ in 0..2 {
        let ready = poller.wait(Some(in_ms(5000))).unwrap();
        assert_matches!(ready[..], [Ready { token: 7, is_readable: true, is_gone: false, .. }]);
    }

    poller.modify(&near, 7, Interest { read: false, write: true, end: false }).unwrap();
    let ready = poller.wait(Some(in_ms(5000))).unwrap();
    assert_matches!(ready[..], [Ready { token: 7, is_readable: false, is_gone: false, .. }]);

    near.read_exact(&mut [0]).unwrap();
    poller.remove(&near).unwrap();
    assert_eq!(poller.wait(Some(in_ms(1))).unwrap().len(), 0);
}

#[virtual_time::test]
fn wake_ends_the_current_wait_or_the_next() {
    let poller = Poller::new().unwrap();
    let began = Instant::now();
    poller.wake();
    poller.wait(Some(in_ms(10_000))).unwrap();

    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| poller.wait(Some(in_ms(10_000))));
        poller.wake();
        waiting.join().unwrap().unwrap();
    });
    assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
    assert_eq!(poller.wait(Some(in_ms(1))).unwrap().len(), 0, "a wake-up is not a ready socket");
}
