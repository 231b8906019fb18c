//! The limits of the HTTP address, and the password of the console.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use super::watched::{LoneNode, ask, get, send};
use crate::processes::{PATIENCE, free_ports, oarlock};

#[test]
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

#[test]
fn wrong_requests_are_told_what_is_wrong() {
    let node = LoneNode::start("");
    let long = format!("GET / HTTP/1.1\r\nCookie: {}\r\n\r\n", "x".repeat(20_000));
    for (request, code, words) in [
        (&*long, 431, "16384 bytes"),
        ("POST /readyz HTTP/1.1\r\nContent-Length: 2\r\n\r\nhi", 405, "only reads"),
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

#[test]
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

#[test]
fn a_taken_http_port_changes_nothing() {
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
