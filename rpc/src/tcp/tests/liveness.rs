//! Tests of the failure detector. A server behind a slow link must count as alive, and a server
//! that sends no byte as unresponsive.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::sleep;

use super::*;
use crate::SILENT_AFTER;
use crate::tcp::Admission;

const KEEP: Method = Method::urgent("Test.Keep");

/// The size of a long message. The slow link needs 6.4 s to transfer it, which is more than the
/// timeout of a call.
const LONG_BYTES: usize = 64 * PIECE_BYTES;
const PIECE_BYTES: usize = 32 << 10;
const PIECE_TIME: Duration = Duration::from_millis(100);

/// Echoes every call but [`KEEP`], which it leaves open.
#[derive(Default)]
struct HoldingService(Mutex<Vec<Completion>>);

impl Service for HoldingService {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if method == KEEP.name {
            self.0.lock().push(reply);
        } else {
            reply.reply(args.to_vec());
        }
        Ok(())
    }
}

/// What a test sees of a gateway's end, its slow link and its server.
struct SlowLink<'a> {
    end: TcpEnd,
    /// No byte passes while this is locked.
    valve: &'a Mutex<()>,
    charged_bytes: &'a AtomicUsize,
}

fn relay(mut from: &TcpStream, mut to: &TcpStream, valve: &Mutex<()>) {
    let mut bytes = vec![0; PIECE_BYTES];
    while let Ok(len @ 1..) = from.read(&mut bytes) {
        sleep(PIECE_TIME * len as u32 / PIECE_BYTES as u32);
        drop(valve.lock());
        if to.write_all(&bytes[..len]).is_err() {
            break;
        }
    }
    _ = to.shutdown(Shutdown::Both);
}

/// Runs `test` with both lanes of an end connected through a slow link.
fn with_slow_link(test: impl FnOnce(&SlowLink<'_>)) {
    let charged_bytes = Arc::new(AtomicUsize::new(0));
    let charged = Arc::clone(&charged_bytes);
    let meter = move |old: usize, new: usize| {
        charged.fetch_add(new.wrapping_sub(old), Ordering::Relaxed);
    };
    let admission = Admission::to(Arc::new(HoldingService::default())).with_meter(Arc::new(meter));
    let options = ServerOptions::new(node(fresh_id()));
    let server = TcpServer::with_gate(options, Arc::new(move |_| Ok(admission.clone())));

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let inner = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let end = TcpEnd::connect(EndOptions::gateway(address, u64::MAX)).unwrap();
    let first_calls = [ECHO, Method::bulk(ECHO.name)].map(|method| end.call(method, vec![]));
    let lanes = [(); 2].map(|()| {
        let far = TcpStream::connect(inner.local_addr().unwrap()).unwrap();
        server.serve_stream(inner.accept().unwrap().0);
        (listener.accept().unwrap().0, far)
    });

    let valve = Mutex::new(());
    std::thread::scope(|scope| {
        // A failed assertion drops the end, which ends the relays.
        let link = SlowLink { end, valve: &valve, charged_bytes: &charged_bytes };
        for (near, far) in &lanes {
            scope.spawn(|| relay(near, far, &valve));
            scope.spawn(|| relay(far, near, &valve));
        }
        // The lanes connect independently, and an end never reports silence while its urgent lane is not connected.
        for call in first_calls {
            assert!(call.wait().is_some());
        }
        test(&link);
    });
    drop(server);
    assert_eq!(charged_bytes.load(Ordering::Relaxed), 0, "a closed connection holds no memory");
}

#[virtual_time::test]
fn a_message_that_outlasts_the_call_timeout_arrives_and_its_server_is_never_silent() {
    with_slow_link(|SlowLink { end, charged_bytes, .. }| {
        let call = end.call(ECHO, vec![7; LONG_BYTES]);
        let mut charged_max = 0;
        sleep(SILENT_AFTER / 2);
        while !call.is_done() {
            assert!(end.is_transferring() && !end.check_silence(true));
            charged_max = charged_max.max(charged_bytes.load(Ordering::Relaxed));
            sleep(PIECE_TIME);
        }
        assert_eq!(call.wait().map(|reply| reply.len()), Some(LONG_BYTES));
        assert!(charged_max >= LONG_BYTES, "{charged_max} bytes were charged");

        sleep(SILENT_AFTER);
        assert!(!end.is_transferring());
    });
}

/// Calls `check_silence` repeatedly, as a heartbeat loop does, for a little longer than
/// `SILENT_AFTER`. Returns whether the server was reported as unresponsive.
fn becomes_silent(end: &TcpEnd, owes_answer: bool) -> bool {
    (0..12).any(|_| {
        sleep(SILENT_AFTER / 10);
        end.check_silence(owes_answer)
    })
}

#[virtual_time::test]
fn a_server_is_silent_only_while_it_owes_an_answer_and_sends_nothing() {
    with_slow_link(|SlowLink { end, valve, .. }| {
        let cut = valve.lock();
        assert!(!becomes_silent(end, false));
        let call = end.call(ECHO, vec![]);
        assert!(becomes_silent(end, true) && !end.is_transferring());

        drop(cut);
        assert!(call.wait().is_some());
        assert!(!end.check_silence(true));
    });
}

#[virtual_time::test]
fn a_server_whose_service_hangs_is_silent_although_its_connection_works() {
    with_slow_link(|SlowLink { end, .. }| {
        let _open = end.call(KEEP, vec![]);
        assert!(becomes_silent(end, true));
    });
}

#[virtual_time::test]
fn a_pause_of_the_caller_does_not_count_as_silence_of_the_server() {
    with_slow_link(|SlowLink { end, .. }| {
        let _open = end.call(KEEP, vec![]);
        assert!(!end.check_silence(true));
        sleep(2 * SILENT_AFTER);
        assert!(!end.check_silence(true));
    });
}
