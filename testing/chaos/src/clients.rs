//! The clients. Half of them speak RESP to one node at a time; the others are clerks (native Rust
//! clients) that know all nodes.
//!
//! A client makes one call at a time. It uses one of a few shared keys, or writes a new key that is
//! never written again.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use fastrand::Rng;
use oarlock_kvserver::{Clerk, ClerkError};
use oarlock_linearizability::Action;
use oarlock_rpc::tcp::{Credentials, EndOptions, TcpEnd, TlsConnector};

use crate::record::{CallResult, Record};

/// How long a client waits for a reply.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(3);
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// How many keys the clients share.
pub(crate) const SHARED_KEYS: usize = 5;
/// The longest pause between two calls of a client.
pub(crate) const THINK_MS_MAX: u64 = 12;
/// The additional pause after a call that failed.
pub(crate) const AFTER_FAILURE: Duration = Duration::from_millis(20);

/// A RESP client or a clerk.
pub(crate) trait Client: Send {
    /// The value of `key`, empty if there is none.
    fn get(&mut self, key: &str) -> CallResult<String>;
    fn put(&mut self, key: &str, value: &str) -> CallResult<()>;
    fn append(&mut self, key: &str, value: &str) -> CallResult<()>;
}

/// The credentials and TLS settings of a client. Only clerks use TLS.
#[derive(Clone, Default)]
pub(crate) struct Login {
    pub(crate) password: Option<String>,
    pub(crate) tls: Option<Arc<dyn TlsConnector>>,
}

impl Login {
    /// Connects a Redis client to `node`, and authenticates if there is a password.
    pub(crate) fn connect(&self, node: SocketAddr) -> redis::RedisResult<redis::Connection> {
        let mut connection = connect(node)?;
        if let Some(password) = &self.password {
            redis::cmd("AUTH").arg(password).exec(&mut connection)?;
        }
        Ok(connection)
    }
}

/// Creates a RESP client if `number` is even, and a clerk otherwise.
pub(crate) fn client(
    number: usize,
    nodes: &[SocketAddr],
    rng: Rng,
) -> anyhow::Result<Box<dyn Client>> {
    client_as(&Login::default(), number, nodes, rng)
}

/// Like [`client`], with a `login`.
pub(crate) fn client_as(
    login: &Login,
    number: usize,
    nodes: &[SocketAddr],
    rng: Rng,
) -> anyhow::Result<Box<dyn Client>> {
    if number.is_multiple_of(2) {
        let login = login.clone();
        return Ok(Box::new(RespClient { nodes: nodes.to_vec(), login, connection: None, rng }));
    }
    let ends = nodes.iter().map(|address| {
        let mut options = EndOptions::client(address.to_string());
        let password = login.password.as_deref();
        options.credentials = password.map(|it| Credentials::new(Credentials::DEFAULT_USER, it));
        options.tls.clone_from(&login.tls);
        Ok(Arc::new(TcpEnd::connect(options)?) as Arc<dyn oarlock_rpc::End>)
    });
    let ends = ends.collect::<std::io::Result<_>>().context("no thread for a clerk")?;
    Ok(Box::new(ClerkClient(Clerk::new(ends))))
}

/// Makes random calls and records them, until `stop` is set.
pub(crate) fn work(
    number: usize,
    client: &mut dyn Client,
    mut rng: Rng,
    record: &Record,
    stop: &AtomicBool,
) {
    let mut calls = 0_u64;
    while !stop.load(Ordering::Relaxed) {
        calls += 1;
        let text = format!("{number}.{calls} ");
        let key = format!("shared-{}", rng.usize(..SHARED_KEYS));
        let called = record.now();
        let result = match rng.u32(..100) {
            0..45 => {
                let mut found = String::new();
                let result = client.get(&key).map(|value| found = value);
                record.shared(number, &key, called, Action::Get { found }, &result);
                result
            }
            45..60 => {
                let result = client.put(&key, &text);
                record.shared(number, &key, called, Action::Put(text), &result);
                result
            }
            60..85 => {
                let result = client.append(&key, &text);
                record.shared(number, &key, called, Action::Append(text), &result);
                result
            }
            _ => {
                let key = format!("single-{number}-{calls}");
                let result = client.put(&key, &text);
                record.single(key, text, &result);
                result
            }
        };

        let think_time = Duration::from_millis(rng.u64(..=THINK_MS_MAX));
        let answered = matches!(result, CallResult::Answered(()));
        thread::sleep(if answered { think_time } else { think_time + AFTER_FAILURE });
    }
}

/// Waits for the threads of clients, and adds a message to `failures` for each that has panicked.
pub(crate) fn join(threads: Vec<thread::JoinHandle<()>>, failures: &mut Vec<String>) {
    for thread in threads {
        if thread.join().is_err() {
            failures.push("a client panicked".to_owned());
        }
    }
}

/// A Redis client. After an error it connects to a random node.
struct RespClient {
    nodes: Vec<SocketAddr>,
    login: Login,
    connection: Option<redis::Connection>,
    rng: Rng,
}

impl RespClient {
    fn call<T: redis::FromRedisValue>(&mut self, command: &redis::Cmd) -> CallResult<T> {
        if self.connection.is_none() {
            let node = self.nodes[self.rng.usize(..self.nodes.len())];
            match self.login.connect(node) {
                Ok(connection) => self.connection = Some(connection),
                Err(error) if error.code() == Some("WRONGPASS") => return result_of_error(&error),
                Err(_) => {}
            }
        }
        let Some(connection) = &mut self.connection else { return CallResult::Refused };
        match command.query(connection) {
            Ok(answer) => CallResult::Answered(answer),
            Err(error) => {
                // Drop the connection, so that the next call picks a random node. That node may be healthier, and the
                // old connection may still hold part of a reply.
                self.connection = None;
                result_of_error(&error)
            }
        }
    }
}

/// Classifies an error reply or a connection failure by whether the command may have taken effect.
pub(crate) fn result_of_error<T>(error: &redis::RedisError) -> CallResult<T> {
    match error.code() {
        Some("CLUSTERDOWN" | "TRYAGAIN" | "MISCONF") => CallResult::Refused,
        Some("UNKNOWNRESULT") | None => CallResult::Unknown,
        Some(_) => CallResult::Unexpected(format!("{error}")),
    }
}

impl Client for RespClient {
    fn get(&mut self, key: &str) -> CallResult<String> {
        self.call::<Option<String>>(redis::cmd("GET").arg(key)).map(Option::unwrap_or_default)
    }

    fn put(&mut self, key: &str, value: &str) -> CallResult<()> {
        self.call(redis::cmd("SET").arg(key).arg(value))
    }

    fn append(&mut self, key: &str, value: &str) -> CallResult<()> {
        self.call::<u64>(redis::cmd("APPEND").arg(key).arg(value)).map(drop)
    }
}

/// Connects to `node`, with timeouts for every call.
pub(crate) fn connect(node: SocketAddr) -> redis::RedisResult<redis::Connection> {
    let client = redis::Client::open(format!("redis://{node}/"))?;
    let connection = client.get_connection_with_timeout(CONNECT_TIMEOUT)?;
    connection.set_read_timeout(Some(CALL_TIMEOUT))?;
    connection.set_write_timeout(Some(CALL_TIMEOUT))?;
    Ok(connection)
}

struct ClerkClient(Clerk);

impl Client for ClerkClient {
    fn get(&mut self, key: &str) -> CallResult<String> {
        let found = self.0.get_until(key.as_bytes(), Instant::now() + CALL_TIMEOUT);
        call_result(
            found.map(|found| String::from_utf8_lossy(&found.unwrap_or_default()).into_owned()),
        )
    }

    fn put(&mut self, key: &str, value: &str) -> CallResult<()> {
        let deadline = Instant::now() + CALL_TIMEOUT;
        call_result(self.0.put_until(key.as_bytes(), value.as_bytes(), deadline))
    }

    fn append(&mut self, key: &str, value: &str) -> CallResult<()> {
        let deadline = Instant::now() + CALL_TIMEOUT;
        call_result(self.0.append_until(key.as_bytes(), value.as_bytes(), deadline).map(drop))
    }
}

fn call_result<T>(result: Result<T, ClerkError>) -> CallResult<T> {
    match result {
        Ok(answer) => CallResult::Answered(answer),
        Err(error) if error.may_have_taken_effect() => CallResult::Unknown,
        Err(error) if error.is_retry_useful() => CallResult::Refused,
        Err(error) => CallResult::Unexpected(error.to_string()),
    }
}
