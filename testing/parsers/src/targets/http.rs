//! Fuzzes the HTTP server. A request must get the same complete response however it is split into
//! reads, and must be admitted only if it contains the password.
//!
//! The input is one byte that sets the read size, followed by the request.

use std::sync::{Arc, LazyLock};

use memchr::memmem;
use oarlock_kvserver::Level;
use oarlock_kvserver::resp::{FrontEnd, RespOptions};
use oarlock_server::answer_http_while_starting;

use crate::input::{Socket, joined};
use crate::store::{SingleReplicaStore, SlowCommands};

const PASSWORD: &str = "opens";

/// The two ways to send the password with HTTP basic authentication, in Base64: with the user name `default`, and with
/// an empty user name. If the last Base64 character has unused bits, it is left out, because several characters decode
/// to the same bytes there.
const LOGINS: [&str; 2] = ["ZGVmYXVsdDpvcGVuc", "Om9wZW5z"];

static FRONT: LazyLock<Arc<FrontEnd>> = LazyLock::new(|| {
    let options = RespOptions { password: Some(PASSWORD.to_owned()), ..RespOptions::default() };
    FrontEnd::new(SingleReplicaStore::new(Level::HIGHEST, SlowCommands::Refused), options)
});

pub(super) fn run(input: &[u8]) -> bool {
    let [read_len, request @ ..] = input else { return false };
    let mut whole = Socket::new(request, usize::MAX);
    let mut cut = Socket::new(request, usize::from(*read_len) + 1);

    let is_admitted = answer_http_while_starting(&mut whole, &FRONT).ok();
    assert_eq!(answer_http_while_starting(&mut cut, &FRONT).ok(), is_admitted);
    assert_eq!(cut.written, whole.written);
    let Some(is_admitted) = is_admitted else { return false };

    let response = str::from_utf8(&whole.written).expect("a starting node answers with text");
    let (head, body) = response.split_once("\r\n\r\n").expect("a response has a head");
    let length = format!("\r\nContent-Length: {}\r\n", body.len());
    let is_head_request = request.trim_ascii_start().starts_with(b"HEAD");
    assert!(head.contains(&length) || (is_head_request && body.is_empty()), "{response}");

    let has_login = LOGINS.iter().any(|login| memmem::find(request, login.as_bytes()).is_some());
    assert!(has_login || !is_admitted, "a request without the password is admitted");
    is_admitted
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let requests = [
        "GET /livez HTTP/1.1\r\nHost: node\r\nAuthorization: Basic ZGVmYXVsdDpvcGVucw==\r\n\r\n",
        "HEAD /readyz?voter HTTP/1.0\r\nauthorization: basic Om9wZW5z\r\n\r\n",
        "GET /metrics HTTP/1.1\nAccept: */*\nAuthorization: Basic Om9wZW5z\n\n",
    ];
    requests.map(|request| joined(&[6], &[request])).into()
}
