//! Imports collections that are so large that they are sent in several pieces, while the import
//! tool and a node are killed.

use std::fs;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::thread;

use crossbeam_channel::{Receiver, Sender};
use oarlock_processes::PATIENCE;
use redis::Commands as _;

use super::{import_at, outcome, query};
use crate::support::processes::{Nodes, oarlock, wait_for};

/// The list is long enough for six pieces.
const ELEMENTS: u32 = 600;
const ELEMENT_BYTES: usize = 10_000;

fn element(number: u32) -> String {
    format!("{number:04}").repeat(ELEMENT_BYTES / 4)
}

/// An RDB file without a checksum: a string, a long list, and a string that is over the limit.
fn file() -> Vec<u8> {
    let length = |len: usize| [&[0x80][..], &u32::try_from(len).unwrap().to_be_bytes()].concat();
    let string = |bytes: &[u8]| [&length(bytes.len()), bytes].concat();
    let mut file = [&b"REDIS0009\0"[..], &string(b"first"), &string(b"1")].concat();
    file.extend([&[1][..], &string(b"list"), &length(ELEMENTS as usize)].concat());
    (0..ELEMENTS).for_each(|number| file.extend(string(element(number).as_bytes())));
    file.extend([&[0][..], &string(b"long"), &string(&vec![0; (4 << 20) + 1])].concat());
    file.extend([0xff, 0, 0, 0, 0, 0, 0, 0, 0]);
    file
}

/// Forwards the replies of `node` to the import `tool`, but withholds the reply to the second piece
/// of a collection. Signals on `stall` when it has done so.
fn withhold_a_reply(node: &TcpStream, mut tool: &TcpStream, stall: &Sender<()>) -> io::Result<()> {
    // The reply to a piece begins with these bytes. So does the reply to the transaction that first
    // deletes the key, so the second piece is the third match.
    const REPLY_TO_PIECE: &[u8] = b"*1\r\n:";
    let mut node = BufReader::new(node);
    let mut replies = Vec::new();
    while let new @ [_, ..] = node.fill_buf()? {
        replies.extend_from_slice(new);
        if replies.windows(REPLY_TO_PIECE.len()).filter(|it| *it == REPLY_TO_PIECE).count() < 3 {
            tool.write_all(new)?;
        } else {
            _ = stall.send(());
        }
        let len = new.len();
        node.consume(len);
    }
    Ok(())
}

/// Prepares an import that connects to node `id` through a proxy. The proxy withholds the reply to
/// a piece that the node has executed, so the import stalls there. The receiver gets a message at
/// that point, so the test can kill a process at exactly that moment.
fn stalling_import(nodes: &Nodes, id: usize) -> (Command, Receiver<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy_addr = listener.local_addr().unwrap().to_string();
    let node_addr = nodes.client_addr(id);
    let (stall, stalled) = crossbeam_channel::unbounded();
    thread::spawn(move || {
        for tool in listener.incoming().map(Result::unwrap) {
            let Ok(node) = TcpStream::connect(&node_addr) else { return };
            let to_tool = tool.try_clone().unwrap();
            let from_node = node.try_clone().unwrap();
            let stall = stall.clone();
            thread::spawn(move || {
                _ = withhold_a_reply(&from_node, &to_tool, &stall);
                _ = to_tool.shutdown(Shutdown::Both);
            });
            thread::spawn(move || {
                _ = io::copy(&mut &tool, &mut &node);
                _ = node.shutdown(Shutdown::Write);
            });
        }
    });

    let mut import = oarlock(["import", "--addr", &proxy_addr, "large.rdb"]);
    import.current_dir(nodes.path());
    (import, stalled)
}

#[test]
fn an_import_resumes_after_kills_and_duplicates_no_element() {
    let mut nodes = Nodes::start();
    let leader = nodes.leader();
    let mut redis = nodes.redis(leader % 3 + 1);
    query::<()>(&mut redis, "CONFIG SET proto-max-bulk-len 4mb");
    fs::write(nodes.path().join("large.rdb"), file()).unwrap();

    let (mut first, stalled) = stalling_import(&nodes, leader);
    let mut first = first.stdout(Stdio::null()).spawn().unwrap();
    stalled.recv_timeout(PATIENCE).expect("the first import sends pieces");
    let len: u32 = wait_for("the list", || redis.llen("list").ok().filter(|len| *len > 0));
    first.kill().unwrap();
    first.wait().unwrap();
    assert!(len < ELEMENTS);

    let (mut second, stalled) = stalling_import(&nodes, leader);
    let (code, said) = thread::scope(|scope| {
        let second = scope.spawn(|| outcome(&mut second));
        stalled.recv_timeout(PATIENCE).expect("the second import sends pieces");
        nodes.kill(leader);
        second.join().unwrap()
    });
    assert!(code == super::LEFT_OUT && said.contains("resuming after"), "{said}");
    assert!(
        said.contains("\"long\" of database 0: its value, or an element of it, is longer"),
        "{said}"
    );
    assert!(said.contains("2 keys are imported"), "{said}");
    let list: Vec<String> = query(&mut redis, "LRANGE list 0 -1");
    assert!(list.into_iter().eq((0..ELEMENTS).map(element)));
}

#[test]
fn an_import_stops_at_maxmemory_and_goes_on_once_that_is_raised() {
    let nodes = Nodes::start();
    let leader = nodes.leader();
    let mut redis = nodes.redis(leader);
    query::<()>(&mut redis, "CONFIG SET proto-max-bulk-len 4mb");
    fs::write(nodes.path().join("large.rdb"), file()).unwrap();

    query::<()>(&mut redis, "CONFIG SET maxmemory 1mb");
    let (code, said) = outcome(&mut import_at(&nodes, leader, "large.rdb"));
    assert!(
        code == 1 && said.contains("CONFIG SET maxmemory") && !said.contains("left out"),
        "{said}"
    );

    // The cluster loses the key before the bookmark, too.
    query::<()>(&mut redis, "FLUSHALL");
    query::<()>(&mut redis, "CONFIG SET maxmemory 0");
    let (code, said) = outcome(&mut import_at(&nodes, leader, "large.rdb"));
    assert!(code == super::LEFT_OUT && said.contains("2 keys are imported"), "{said}");
    assert_eq!(query::<u32>(&mut redis, "LLEN list"), ELEMENTS);
}
