//! Whatever bytes arrive on a node's two ports, the node survives, keeps its memory use bounded,
//! and goes on serving. This module also runs each fuzz target on its seed inputs.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use oarlock::rpc::codec::MAX_BYTES;
use oarlock::rpc::tcp::{EndOptions, Identity, TcpEnd};
use oarlock::storage::DiskPersister;
use redis::Commands as _;

use crate::support::processes::{Nodes, wait_for};

/// Fixes the sequence of inputs, and the node and port that each input goes to.
const SEED: u64 = 1;
const INPUTS: usize = 2000;
/// The limit on a node's resident memory in this test. An idle node uses about 10 MiB. A node that
/// trusted a length field without checking it would allocate gigabytes.
const RESIDENT_KIB_MAX: u64 = 300 << 10;

/// The first message that a real node sends on a new connection.
fn hello(options: impl FnOnce(String) -> EndOptions) -> Vec<u8> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let end = TcpEnd::connect(options(address)).unwrap();
    let (mut stream, _) = listener.accept().unwrap();
    stream.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
    let mut bytes = vec![0; 256];
    let len = stream.read(&mut bytes).unwrap();
    drop(stream);
    drop(end);
    bytes.truncate(len);
    assert!(len > 10, "a hello of {len} bytes");
    bytes
}

/// A frame of the protocol between nodes, with a correct checksum: length, CRC, kind, call, method,
/// payload.
fn frame(rng: &mut fastrand::Rng) -> Vec<u8> {
    const METHODS: [&str; 8] = [
        "Raft.RequestVote",
        "Raft.AppendEntries",
        "Raft.InstallSnapshot",
        "Raft.Applied",
        "Kv.Request",
        "Kv.Status",
        "Node.Status",
        "No.Such",
    ];
    let method = METHODS[rng.usize(..METHODS.len())];
    let mut body = vec![rng.u8(0..5)];
    body.extend(rng.u64(..).to_le_bytes());
    body.push(method.len() as u8);
    body.extend(method.as_bytes());
    // Begin the payload with a valid schema byte, so that the node goes on to decode it. Then add
    // lengths and numbers of all sizes.
    body.push(1);
    for _ in 0..rng.usize(..12) {
        let number = rng.u64(..) >> rng.u32(..64);
        body.extend(&number.to_le_bytes()[..rng.usize(1..=8)]);
    }
    let mut crc = crc32fast::Hasher::new();
    crc.update(&body);
    let claimed = if rng.u8(..8) == 0 { rng.u32(..) } else { body.len() as u32 };
    let mut bytes = claimed.to_le_bytes().to_vec();
    bytes.extend(crc.finalize().to_le_bytes());
    bytes.extend(body);
    bytes
}

fn resp(rng: &mut fastrand::Rng) -> Vec<u8> {
    const TOKENS: [&str; 14] = [
        "*3\r\n",
        "$3\r\nSET\r\n",
        "$1\r\nk\r\n",
        "$-1\r\n",
        "*-1\r\n",
        "*1048576\r\n",
        "$536870912\r\n",
        "$99999999999\r\n",
        "GET k\r\n",
        "\r\n",
        "MULTI\r\n",
        "EXEC\r\n",
        "\"",
        "\0",
    ];
    (0..rng.usize(1..20)).flat_map(|_| TOKENS[rng.usize(..TOKENS.len())].bytes()).collect()
}

fn input(rng: &mut fastrand::Rng, hellos: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = match rng.u8(..6) {
        0 => (0..rng.usize(1..300)).map(|_| rng.u8(..)).collect(),
        1 => resp(rng),
        _ => {
            let mut bytes = hellos[rng.usize(..hellos.len())].clone();
            for _ in 0..rng.usize(..4) {
                bytes.extend(frame(rng));
            }
            bytes
        }
    };
    // Often one byte is changed, or the end is cut off.
    if rng.u8(..3) == 0 {
        let at = rng.usize(..bytes.len());
        bytes[at] = rng.u8(..);
    }
    if rng.u8(..4) == 0 {
        bytes.truncate(rng.usize(1..=bytes.len()));
    }
    bytes
}

#[test]
fn garbage_on_both_ports_does_no_harm() {
    let nodes = Nodes::start();
    let () = nodes.redis(1).set("before", "there").unwrap();
    let identity = DiskPersister::read_identity(&nodes.dir_of(1)).unwrap();
    let cluster_id = identity.expect("the node made it its own").cluster_id;
    let mut hellos = vec![hello(EndOptions::client)];
    for (from, to) in [(1, 2), (2, 3), (3, 1)] {
        let initiator = Identity { cluster_id, node_id: from };
        hellos.push(hello(|address| EndOptions::peer(address, initiator, to)));
    }
    hellos.push(hello(|address| {
        let mut options = EndOptions::client(address);
        options.secret = Some("7".repeat(64).parse().unwrap());
        options
    }));
    let mut rng = fastrand::Rng::with_seed(SEED);
    for number in 0..INPUTS {
        let bytes = input(&mut rng, &hellos);
        let id = rng.usize(1..=3);
        let address = if rng.bool() { nodes.client_addr(id) } else { nodes.peer_addr(id) };
        let stream = TcpStream::connect(&address);
        let mut stream =
            stream.unwrap_or_else(|error| panic!("input {number}, node {id}: {error}"));
        // The node may close the connection before all bytes are written.
        drop(stream.write_all(&bytes));
        if rng.u8(..20) == 0 {
            stream.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
            drop(stream.read(&mut [0; 512]));
        }
    }
    for id in 1..=3 {
        let kib = nodes.resident_kib(id);
        assert!(kib < RESIDENT_KIB_MAX, "node {id} has {kib} KiB of memory");
        let mut redis = nodes.redis(id);
        let found: String = wait_for("a read", || redis.get("before").ok());
        assert_eq!(found, "there");
        let () = redis.set(format!("after-{id}"), "too").unwrap();
    }
    assert!(
        MAX_BYTES as u64 / 1024 * 3 < RESIDENT_KIB_MAX,
        "the bound allows a few large messages"
    );
}

/// Each seed input must be valid. From a seed that the parser rejects, the fuzzer would rarely get
/// past the parser's first check.
#[test]
fn each_target_of_the_fuzzer_accepts_its_seeds() {
    for oarlock_parsers::Target { name, run, seeds } in oarlock_parsers::TARGETS {
        let seeds = seeds();
        assert!(!seeds.is_empty(), "{name} has no seed");
        for seed in seeds {
            assert!(run(&seed), "{name} refuses {}", seed.escape_ascii());
        }
    }
}

#[test]
fn no_damaged_byte_of_a_small_snapshot_causes_a_panic() {
    let target = oarlock_parsers::TARGETS.iter().find(|target| target.name == "state").unwrap();
    let snapshot = (target.seeds)().into_iter().min_by_key(Vec::len).unwrap();
    let is_rejected = |offset: &usize| {
        let mut damaged = snapshot.clone();
        damaged[*offset] ^= 0xff;
        !(target.run)(&damaged)
    };
    assert_ne!((0..snapshot.len()).filter(is_rejected).count(), 0);
}
