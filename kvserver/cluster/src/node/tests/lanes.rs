//! Whether a read from a group other than group 1 uses the urgent or the bulk connection.

use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};

use oarlock_kvserver::Op;

use super::nodes::{Nodes, SECOND, WAIT_TIMEOUT};
use crate::node::messages::ShardCommand;

#[virtual_time::test]
fn only_a_read_whose_answer_may_be_long_takes_the_bulk_connection() {
    let mut nodes = Nodes::with_second_group(1);
    let holder = nodes.holders().pop_first().unwrap();
    let wire = Arc::clone(&nodes.node(holder).wire);
    let node = nodes.node(holder % 3 + 1);
    node.update_clients();
    let is_bulk = |command: ShardCommand| {
        let (sender, outputs) = mpsc::channel();
        node.groups.clients.call(SECOND, &command, move |it| _ = sender.send(it));
        outputs.recv_timeout(WAIT_TIMEOUT).unwrap().unwrap();
        wire.bulk_calls.swap(0, Ordering::SeqCst) > 0
    };
    let slot_command = |op| ShardCommand::Ops { ops: vec![(0, op)], request_id: None };

    assert!(!is_bulk(slot_command(Op::Get { key: "k".into() })));
    assert!(is_bulk(slot_command(Op::MGet { keys: vec!["k".into()] })));
    assert!(!is_bulk(ShardCommand::Broadcast(Op::DbSize)));
    assert!(is_bulk(ShardCommand::Broadcast(Op::Keys { pattern: "*".into() })));
}
