//! The limits of the HTTP address, and the password of the console.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use oarlock::rpc::tcp::{Stream, TlsClient, TlsConnector as _, TlsFiles};

use super::watched::{LoneNode, ask, get, send};
use crate::support::processes::{PATIENCE, free_ports, oarlock};

#[virtual_time::test]
fn silent_clients_keep_no_probe_waiting_and_are_closed() {
    let node = LoneNode::start("");
    let began = Instant::now();
    let connect = |_| {
        let mut socket = TcpStream::connect(("127.0.0.1", node.http_port)).unwrap();
        socket.write_all(b"GET /readyz HT").unwrap();
        socket
    };
    let mut silent: Vec<TcpStream> = (0..100).map(connect).collect();
    assert_eq!(get(node.http_port, "/readyz").code, 200);
    assert!(began.elapsed() < Duration::from_secs(5), "the probe has waited for their time-out");

    let last = silent.last_mut().unwrap();
    last.set_read_timeout(Some(PATIENCE)).unwrap();
    assert_eq!(last.read(&mut [0]).unwrap(), 0);
}

#[virtual_time::test]
fn invalid_requests_get_an_error_that_explains_the_problem() {
    let node = LoneNode::start("");
    let long = format!("GET / HTTP/1.1\r\nCookie: {}\r\n\r\n", "x".repeat(20_000));
    for (request, code, words) in [
        (&*long, 431, "16384 bytes"),
        ("POST /readyz HTTP/1.1\r\nContent-Length: 2\r\n\r\nhi", 405, "read-only"),
        ("*1\r\n$4\r\nPING\r\n", 400, "client address"),
        ("GET /../password HTTP/1.0\n\n", 404, "/metrics"),
        ("GET /readyz?sync HTTP/1.1\r\n\r\n", 400, "?voter"),
    ] {
        let page = send(node.http_port, request.as_bytes()).unwrap();
        assert!(page.code == code && page.body.contains(words), "{}\n{}", page.head, page.body);
    }

    let page = send(node.http_port, b"HEAD / HTTP/1.1\r\n\r\n").unwrap();
    assert!(
        page.body.is_empty() && page.head.contains("Content-Security-Policy: default-src 'none'")
    );
}

#[virtual_time::test]
fn only_the_console_needs_the_password_and_only_it_shows_keys() {
    let node = LoneNode::start("secret");
    let mut client = node.redis();
    ask::<()>(&mut client, "CONFIG SET slowlog-log-slower-than 0");
    ask::<()>(&mut client, "RPUSH private-key job");

    for path in ["/livez", "/readyz", "/metrics"] {
        let page = get(node.http_port, path);
        assert!(page.code == 200 && !page.body.contains("private-key"), "{path}");
    }
    let with_login = |path: &str, login: &str| {
        let request = format!("GET {path} HTTP/1.1\r\nAuthorization: Basic {login}\r\n\r\n");
        send(node.http_port, request.as_bytes()).unwrap()
    };
    for path in ["/", "/api/state", "/api/queues"] {
        assert!(get(node.http_port, path).head.contains("WWW-Authenticate: Basic"), "{path}");
        // `default:secre`, `other:secret`, and `default:secret`.
        assert_eq!(with_login(path, "ZGVmYXVsdDpzZWNyZQ==").code, 401);
        assert_eq!(with_login(path, "b3RoZXI6c2VjcmV0").code, 401);
        let page = with_login(path, "ZGVmYXVsdDpzZWNyZXQ=");
        assert!(page.code == 200 && (path == "/" || page.body.contains("private-key")), "{path}");
    }

    // `watcher:pw`
    ask::<()>(&mut client, "ACL SETUSER watcher on >pw +@read ~*");
    assert_eq!(with_login("/api/state", "d2F0Y2hlcjpwdw==").code, 401);
    ask::<()>(&mut client, "ACL SETUSER watcher +oarlock|console");
    assert_eq!(with_login("/api/state", "d2F0Y2hlcjpwdw==").code, 200);
}

#[virtual_time::test]
fn with_a_certificate_the_console_needs_https_and_the_probes_do_not() {
    let dir = tempfile::tempdir().unwrap();
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(dir.path().join("crt"), own.cert.pem()).unwrap();
    std::fs::write(dir.path().join("key"), own.signing_key.serialize_pem()).unwrap();
    let node = LoneNode::start_in(dir, "secret", &["--tls-cert=crt", "--tls-key=key"]);

    // A browser must not be asked for the password in plaintext.
    let plain = get(node.http_port, "/");
    assert!(plain.code == 403 && plain.body.contains("https://"), "{}", plain.head);
    let metrics = get(node.http_port, "/metrics").body;
    assert!(metrics.contains("\noarlock_certificate_expiry_timestamp_seconds "), "{metrics}");

    let address = format!("127.0.0.1:{}", node.http_port);
    let client = TlsClient::load(TlsFiles::new(None, None, Some(node.path().join("crt")))).unwrap();
    let socket = TcpStream::connect(&address).unwrap();
    let session = client.begin(&address).unwrap();
    let mut stream = Stream::connect_tls(socket, session, Instant::now() + PATIENCE).unwrap();
    let request = b"GET /console.js HTTP/1.1\r\nAuthorization: Basic OnNlY3JldA==\r\n\r\n";
    stream.write_all(request).unwrap();

    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200") && response.ends_with("repeat(refreshQueues);\n"));
}

#[virtual_time::test]
fn a_start_with_an_http_port_in_use_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let ports = free_ports(3);
    let [clients, peers, http] = [0, 1, 2].map(|it| format!("127.0.0.1:{}", ports[it]));
    let _taken = TcpListener::bind(&http).unwrap();

    let mut command = oarlock(["serve", "--id=1", "--dir=node", "--http-addr", &http]);
    command.args(["--client-addr", &clients, "--peer-addr", &peers]).current_dir(&dir);
    let error = String::from_utf8(command.output().unwrap().stderr).unwrap();
    assert!(error.contains(&http) && error.contains("--http-addr"), "{error}");
    assert!(!dir.path().join("node").exists());
}
