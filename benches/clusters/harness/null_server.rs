//! A null server: the baseline for whole clusters. It replicates and syncs, but runs no protocol.
//!
//! There are three processes. The leader has a thread for each client. It writes and syncs each
//! batch of puts while the two followers do, and answers when one follower has finished as well.
//! A get is answered from a map, without a check that the process still leads. There are no terms,
//! no elections and no recovery.

use std::collections::HashMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, RwLock};
use std::thread;
use std::time::{Duration, Instant};

use crate::disk_baseline::DiskBaseline;

/// With this first argument, the bench's own program runs as a node of the null server.
const SUBCOMMAND: &str = "--as-null-server";
/// The size of the file. At its end, writing starts over.
const FILE_BYTES: u64 = 64 << 20;
const BLOCK_BYTES: usize = 4096;
/// No argument of the load's commands is longer.
const ARGUMENT_BYTES_MAX: usize = 1 << 20;
const CONNECTED_WITHIN: Duration = Duration::from_secs(10);

/// The command that starts a node. Node 0 leads, and serves clients at the port `client`.
pub(crate) fn command(node: usize, client: u16, peers: &[u16], dir: &Path) -> Command {
    let mut command = Command::new(std::env::current_exe().expect("this program has a file"));
    command.arg(SUBCOMMAND).arg(dir);
    if node == 0 {
        command.arg(client.to_string()).args(peers[1..].iter().map(ToString::to_string));
    } else {
        command.arg(peers[node].to_string());
    }
    command
}

/// Runs a node until it is killed, if `args` came from [`command`]. Otherwise does nothing.
pub(crate) fn run_if_asked(args: &[String]) {
    let [first, dir, port, followers @ ..] = args else { return };
    if first != SUBCOMMAND {
        return;
    }
    std::fs::create_dir_all(dir).expect("the data directory can be created");
    let disk = DiskBaseline::new(Path::new(dir), FILE_BYTES);
    let listener = TcpListener::bind(format!("127.0.0.1:{port}")).expect("the port is free");
    if followers.is_empty() {
        let (leader, _) = listener.accept().expect("the leader connects");
        follow(leader, disk);
    } else {
        lead(&listener, disk, followers);
    }
}

/// Syncs each batch from the leader and acknowledges it, until the leader disconnects.
fn follow(mut leader: TcpStream, mut disk: DiskBaseline) {
    leader.set_nodelay(true).expect("TCP_NODELAY can be set");
    let mut len = [0; 4];
    let mut batch = Vec::new();
    while leader.read_exact(&mut len).is_ok() {
        batch.resize(u32::from_le_bytes(len) as usize, 0);
        leader.read_exact(&mut batch).expect("a batch comes whole");
        disk.append(&batch);
        leader.write_all(&[1]).expect("the leader listens");
    }
}

/// The leader's state, shared by the client threads, the writer and the followers' readers.
#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    /// The next batch is no longer empty.
    queued: Condvar,
    /// A follower has acknowledged a batch.
    written: Condvar,
    /// A batch is on the disks of the leader and of one follower.
    done: Condvar,
    map: RwLock<HashMap<Vec<u8>, Vec<u8>>>,
}

#[derive(Default)]
struct State {
    /// The next batch to write.
    batch: Vec<u8>,
    /// The number of the next batch, counted from 0.
    number: u64,
    /// How many batches are committed.
    committed: u64,
    /// How many batches each follower has acknowledged.
    acknowledged: [u64; 2],
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panics")
    }
}

fn lead(listener: &TcpListener, disk: DiskBaseline, followers: &[String]) {
    let shared = Arc::new(Shared::default());
    let streams: Vec<TcpStream> = followers.iter().map(|port| connect(port)).collect();
    for (nth, stream) in streams.iter().enumerate() {
        let shared = Arc::clone(&shared);
        let mut stream = stream.try_clone().expect("the socket can be cloned");
        thread::spawn(move || {
            while stream.read_exact(&mut [0]).is_ok() {
                shared.state().acknowledged[nth] += 1;
                shared.written.notify_all();
            }
        });
    }
    let writer = Arc::clone(&shared);
    thread::spawn(move || write(&writer, disk, streams));
    for stream in listener.incoming() {
        let shared = Arc::clone(&shared);
        let stream = stream.expect("a client connects");
        // An error means that the client has disconnected.
        thread::spawn(move || drop(answer(&shared, stream)));
    }
}

fn connect(port: &str) -> TcpStream {
    let deadline = Instant::now() + CONNECTED_WITHIN;
    loop {
        match TcpStream::connect(format!("127.0.0.1:{port}")) {
            Ok(stream) => {
                stream.set_nodelay(true).expect("TCP_NODELAY can be set");
                return stream;
            }
            Err(error) => assert!(Instant::now() < deadline, "no follower at {port}: {error}"),
        }
        thread::sleep(Duration::from_millis(10));
    }
}

/// The leader's writer. Each batch holds the puts that arrived while the previous one was written.
fn write(shared: &Shared, mut disk: DiskBaseline, mut followers: Vec<TcpStream>) {
    loop {
        let mut state = shared.state();
        while state.batch.is_empty() {
            state = shared.queued.wait(state).expect("no thread panics");
        }
        let mut batch = std::mem::take(&mut state.batch);
        state.number += 1;
        let number = state.number;
        drop(state);

        batch.resize(batch.len().next_multiple_of(BLOCK_BYTES), 0);
        let len = u32::try_from(batch.len()).expect("a batch is small");
        for follower in &mut followers {
            follower
                .write_all(&[&len.to_le_bytes(), &*batch].concat())
                .expect("the follower listens");
        }
        disk.append(&batch);

        let mut state = shared.state();
        while state.acknowledged.iter().all(|&count| count < number) {
            state = shared.written.wait(state).expect("no thread panics");
        }
        state.committed = number;
        drop(state);
        shared.done.notify_all();
    }
}

/// Answers the `SET` and `GET` commands of one client, one at a time.
fn answer(shared: &Shared, stream: TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut out = stream.try_clone()?;
    let mut input = BufReader::new(stream);
    loop {
        let parts = read_command(&mut input)?;
        let answer = match &parts[..] {
            [name, key, value] if name == b"SET" => {
                let mut state = shared.state();
                state.batch.extend_from_slice(key);
                state.batch.extend_from_slice(value);
                let number = state.number;
                shared.queued.notify_one();
                while state.committed <= number {
                    state = shared.done.wait(state).expect("no thread panics");
                }
                drop(state);
                let mut map = shared.map.write().expect("no thread panics");
                map.insert(key.clone(), value.clone());
                b"+OK\r\n".to_vec()
            }
            [name, key] if name == b"GET" => {
                let map = shared.map.read().expect("no thread panics");
                map.get(key).map_or_else(
                    || b"$-1\r\n".to_vec(),
                    |value| {
                        let head = format!("${}\r\n", value.len());
                        [head.as_bytes(), &**value, b"\r\n"].concat()
                    },
                )
            }
            _ => b"-ERR only SET and GET are known\r\n".to_vec(),
        };
        out.write_all(&answer)?;
    }
}

/// Reads one command in the Redis protocol: an array of bulk strings.
fn read_command(input: &mut BufReader<TcpStream>) -> io::Result<Vec<Vec<u8>>> {
    let count = read_number(input, b'*')?;
    (0..count)
        .map(|_| {
            let mut part = vec![0; read_number(input, b'$')? + 2];
            input.read_exact(&mut part)?;
            part.truncate(part.len() - 2);
            Ok(part)
        })
        .collect()
}

/// Reads a line such as `*3` or `$256`.
fn read_number(input: &mut BufReader<TcpStream>, sign: u8) -> io::Result<usize> {
    let mut line = String::new();
    input.read_line(&mut line)?;
    let digits = line.strip_prefix(char::from(sign)).map(str::trim_end);
    let number = digits.and_then(|digits| digits.parse().ok()).filter(|&n| n <= ARGUMENT_BYTES_MAX);
    number.ok_or_else(|| io::ErrorKind::InvalidData.into())
}
