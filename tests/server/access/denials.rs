//! A server with access control, and the clerk of a program that embeds the library.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Instant;

use oarlock::kvserver::{Clerk, ClerkError};
use oarlock::rpc::tcp::{
    Admission, Caller, Credentials, EndOptions, Identity, Listener, ServerOptions, TcpEnd,
    TcpServer,
};
use oarlock::rpc::{Completion, Denial, End, Method, Service, UnknownMethod};

use super::secured::Node;
use crate::support::certificates::Authority;
use crate::support::processes::{PATIENCE, wait_for};

const ECHO: Method = Method::urgent("Test.Echo");

/// Denies every call but [`ECHO`].
struct EchoOnly;

impl Service for EchoOnly {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if method == ECHO.name {
            reply.reply(args.to_vec());
        } else {
            reply.deny(Denial::new("not for you"));
        }
        Ok(())
    }
}

/// Runs `test` with the address of a server that allows one connection. The server treats a client
/// without credentials as a guest, and admits only the user `al`.
fn with_server(test: impl FnOnce(&str)) {
    let gate = |caller: &Caller| match caller.credentials.as_ref().map(Credentials::user) {
        None => Ok(Admission::as_guest_to(Arc::new(EchoOnly))),
        Some("al") => Ok(Admission::to(Arc::new(EchoOnly))),
        Some(_) => Err(Denial::new("who?")),
    };
    let mut options = ServerOptions::new(Identity { cluster_id: 1, node_id: 1 });
    options.connections_max = 1;
    let server = TcpServer::with_gate(options, Arc::new(gate));

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let _accepting =
        Listener::from(listener).accept("test", move |it| server.serve_stream(it)).unwrap();
    test(&addr);
}

fn end_as(addr: &str, user: Option<&str>) -> Arc<dyn End> {
    let mut options = EndOptions::client(addr);
    options.credentials = user.map(|user| Credentials::new(user, "secret"));
    Arc::new(TcpEnd::connect(options).unwrap())
}

#[test]
fn a_denied_call_ends_the_call_of_a_clerk_and_not_the_connection() {
    with_server(|addr| {
        let end = end_as(addr, Some("al"));
        let mut clerk = Clerk::new(vec![Arc::clone(&end)]);
        let result = clerk.put_until(b"k", b"v", Instant::now() + PATIENCE);
        assert_eq!(result, Err(ClerkError::NotExecuted));
        assert_eq!(clerk.denial().unwrap().to_string(), format!("{addr}: not for you"));
        assert_eq!(
            clerk.command(["GET", "k"]).unwrap_err().to_string(),
            format!("{addr}: not for you")
        );
        assert_eq!(end.call(ECHO, vec![7]).reply(), Ok(Some(vec![7])));
    });
}

#[test]
fn an_unauthenticated_client_may_send_little_and_is_displaced_by_an_authenticated_one() {
    with_server(|addr| {
        let guest = end_as(addr, None);
        assert_eq!(guest.call(ECHO, vec![7; 100 << 10]).wait(), None);
        wait_for("a new connection", || guest.call(ECHO, vec![7]).wait());

        let user = end_as(addr, Some("al"));
        wait_for("the guest's place", || user.call(ECHO, vec![7; 100 << 10]).wait());
    });
}

#[test]
fn a_clerk_with_tls_and_a_password_passes_over_a_server_that_denies_it() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ca");
    let file = dir.path().join("password");
    std::fs::write(&file, "secret").unwrap();
    let flags = format!("{} --password-file {}", ca.sign("node").flags(), file.display());
    let node = Node::start(dir.path(), &flags);

    let mut options = EndOptions::client(&node.addr);
    options.credentials = Some(Credentials::new("default", "secret"));
    options.tls = Some(Arc::new(oarlock::rpc::tcp::TlsClient::load(ca.files(None)).unwrap()));
    let right = Arc::new(TcpEnd::connect(options).unwrap());
    with_server(|addr| {
        let mut clerk = Clerk::new(vec![end_as(addr, Some("bob")), right]);
        clerk.put("k", "v");
        assert_eq!((clerk.get("k"), clerk.denial()), ("v".to_owned(), None));
    });
}
