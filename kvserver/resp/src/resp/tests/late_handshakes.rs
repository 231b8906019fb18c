//! Which writes count as late after a TLS handshake has waited.

use std::io::{self, BufReader, Write};
use std::net::{Shutdown, TcpStream};
use std::{mem, thread};

use oarlock_rpc::tcp::{Listener, TlsAcceptor, TlsError, TlsSession};

use super::line_client::{Client, WAIT_TIMEOUT};
use super::*;
use crate::pauses::LATE_AFTER;
use crate::resp::RespTls;

/// The client's only handshake message, as an empty TLS record.
const CLIENT_HELLO: &[u8] = b"\x16\x03\x01\x00\x00";
/// The header of the record that holds [`WRITE`].
const WRITE_HEADER: &[u8] = b"\x17\x03\x03\x00\x08";
const WRITE: &[u8] = b"INCR n\r\n";

/// A session that replies to [`CLIENT_HELLO`] with one line, and encrypts nothing.
#[derive(Default)]
struct PlainSession {
    is_established: bool,
    unsent: Vec<u8>,
}

impl TlsAcceptor for PlainSession {
    fn begin(&self) -> Result<Box<dyn TlsSession>, TlsError> {
        Ok(Box::new(Self::default()))
    }
}

impl TlsSession for PlainSession {
    fn open(&mut self, mut received: &[u8], clear: &mut Vec<u8>) -> Result<(), TlsError> {
        if !mem::replace(&mut self.is_established, true) {
            received = received.strip_prefix(CLIENT_HELLO).unwrap();
            self.unsent.extend_from_slice(b"+hello\r\n");
        }
        clear.extend_from_slice(received.trim_prefix(WRITE_HEADER));
        Ok(())
    }

    fn seal(&mut self, clear: &[u8]) -> io::Result<()> {
        self.unsent.write_all(clear)
    }

    fn send(&mut self, socket: &mut dyn Write) -> io::Result<usize> {
        socket.write(&self.unsent).inspect(|&len| drop(self.unsent.drain(..len)))
    }

    fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    fn is_handshaking(&self) -> bool {
        !self.is_established
    }

    fn has_ended(&self) -> bool {
        false
    }

    fn end(&mut self) {}

    fn certificate_name(&self) -> Option<String> {
        None
    }
}

#[virtual_time::test]
fn a_write_is_late_only_if_it_has_waited_together_with_the_handshake() {
    let write_and_close = |client: &mut Client| {
        client.0.get_mut().write_all(&[WRITE_HEADER, WRITE].concat()).unwrap();
        client.0.get_ref().shutdown(Shutdown::Write).unwrap();
    };
    for (has_waited, expected) in [(false, ":1"), (true, "-TRYAGAIN")] {
        let listener = Listener::bind("127.0.0.1:0").unwrap();
        let mut stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        stream.write_all(CLIENT_HELLO).unwrap();
        let mut client = Client(BufReader::new(stream));
        if has_waited {
            write_and_close(&mut client);
        }
        thread::sleep(LATE_AFTER);

        let front = FrontEnd::new(Arc::new(TestStore::default()), RespOptions::default());
        let tls = RespTls::new(Arc::new(PlainSession::default()));
        let _port = RespListener::start_with_tls(listener, front, None, Some(tls)).unwrap();
        assert_eq!(client.reply(), "+hello");
        if !has_waited {
            write_and_close(&mut client);
        }
        let reply = client.reply();
        assert!(reply.starts_with(expected), "{reply}, waited: {has_waited}");
    }
}
