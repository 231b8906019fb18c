//! A store and its port inside another program, with no server around them.

use std::io::Write as _;
use std::net::{TcpListener, TcpStream};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use oarlock_kvserver::resp::{FrontEnd, OtherProtocol, RespListener, RespOptions};
use oarlock_kvserver::{ExecuteError, KvOptions, KvServer, Op};
use oarlock_labrpc::Network;
use oarlock_raft::{PeerId, Peers};
use oarlock_rpc::End;
use oarlock_storage::MemoryPersister;

use crate::support::processes::{PATIENCE, wait_for};

fn open(peers: Peers, options: KvOptions) -> KvServer {
    KvServer::open(
        PeerId(1),
        oarlock::Cluster::of(PeerId(1), peers),
        Box::new(MemoryPersister::new()),
        options,
    )
    .unwrap()
}

fn why_stopped(server: &KvServer) -> String {
    wait_for("the peer stops", || server.replicated().raft().stopped()).0
}

#[test]
fn a_lost_event_loop_closes_its_port_and_stops_its_store_but_no_other() {
    let [server, other_server] = [(); 2].map(|()| open(Peers::new(), KvOptions::default()));
    let front = FrontEnd::new(server.client(), RespOptions { threads: 1, ..Default::default() });
    let faulty = OtherProtocol { first_byte: 0xFE, serve: Arc::new(|_| panic!("on purpose")) };
    let socket = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = RespListener::start(socket, front, Some(faulty)).unwrap();

    let mut client = TcpStream::connect(port.local_addr()).unwrap();
    client.write_all(&[0xFE]).unwrap();
    assert_eq!(why_stopped(&server), "thread resp-0 panicked: on purpose");
    wait_for("the port closes", || TcpStream::connect(port.local_addr()).err());
    other_server.client().command(["SET", "k", "v"]).unwrap();

    assert!(catch_unwind(AssertUnwindSafe(|| port.shutdown())).is_err(), "the panic is raised");
}

#[test]
fn a_lost_retry_thread_stops_its_store_and_leaves_no_request_waiting() {
    // Without a majority, the requests time out. Their callbacks then run on the store's retry
    // thread.
    let network = Network::new(1);
    let peers = [(PeerId(2), network.make_end("1>2") as Arc<dyn End>)].into();
    let request_timeout = Duration::from_millis(100);
    let server = open(peers, KvOptions { request_timeout, ..KvOptions::default() });
    let read = || vec![Op::DbSize];

    let (second_is_pending, wait_for_second) = mpsc::channel();
    server.client().execute_with(read(), move |_| {
        wait_for_second.recv().unwrap();
        panic!("on purpose");
    });
    let (done, results) = mpsc::channel();
    server.client().execute_with(read(), move |result| done.send(result).unwrap());
    second_is_pending.send(()).unwrap();

    assert_eq!(results.recv_timeout(PATIENCE).unwrap().unwrap_err(), ExecuteError::Stopped);
    assert_eq!(why_stopped(&server), "thread kv1-requests panicked: on purpose");
    assert!(catch_unwind(AssertUnwindSafe(|| server.kill())).is_err(), "the panic is raised");
}
