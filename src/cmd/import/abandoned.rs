//! The connections whose writes have got no answer.
//!
//! A node that was frozen or cut off executes such writes when it returns, and would overwrite those of clients. So an
//! import does not succeed before the node has closed the connection: by then the node has executed them, or has ended.

use std::io::{self, ErrorKind};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

use oarlock_cli::resp::Connection;
use parking_lot::Mutex;

#[derive(Default)]
pub(super) struct Abandoned(Mutex<Vec<Unanswered>>);

struct Unanswered {
    addr: String,
    socket: TcpStream,
    since: Instant,
}

impl Abandoned {
    pub(super) fn add(&self, addr: &str, mut connection: Connection) -> io::Result<()> {
        let socket = connection.input().get_ref().socket().try_clone()?;
        socket.set_nonblocking(true)?;
        // This fails only if the connection has ended already.
        _ = socket.shutdown(Shutdown::Write);
        self.0.lock().push(Unanswered { addr: addr.to_owned(), socket, since: Instant::now() });
        Ok(())
    }

    /// Forgets the connections that their nodes have closed, and returns whether there were any.
    pub(super) fn remove_closed(&self) -> bool {
        let is_open = |it: &Unanswered| {
            io::copy(&mut &it.socket, &mut io::sink())
                .is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
        };
        let mut all = self.0.lock();
        let count = all.len();
        all.retain(is_open);
        all.len() < count
    }

    /// The address of the connection that was abandoned first, and how long ago that was.
    pub(super) fn oldest(&self) -> Option<(String, Duration)> {
        self.0.lock().first().map(|it| (it.addr.clone(), it.since.elapsed()))
    }
}
