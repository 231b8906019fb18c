//! How long a client waits while 30 others repeat an endless script, and after they have left.

use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use redis::{Commands as _, Connection};

use crate::harness::nodes::Nodes;
use crate::harness::system::System;
use crate::plan::Plan;

const NODES: usize = 3;
const CARELESS_CLIENTS: usize = 30;

/// The last row is measured from this long after the careless clients have left.
const RECOVERY: Duration = Duration::from_secs(2);

/// Returns the table: the longest waits of one client at a follower, in each phase.
pub(crate) fn waits(plan: &Plan) -> String {
    let nodes = Nodes::start(System::Oarlock, NODES, &plan.dir);
    let follower = nodes.addr((nodes.leader() + 1) % NODES);
    let client = redis::Client::open(format!("redis://{follower}/"));
    let probe = &mut client.and_then(|client| client.get_connection()).expect("the node listens");

    let phase = Duration::from_secs_f64(plan.seconds) * plan.rounds as u32;
    let script = if plan.is_test { "for i = 1, 400000 do end" } else { "while true do end" };
    let mut table =
        "| longest wait in ms | `GET` | `SET` | pairs answered |\n|---|---|---|---|\n".to_owned();
    table += &row("alone", probe, phase);

    let connect = |nth| TcpStream::connect(nodes.addr(nth % NODES)).expect("the node listens");
    let streams: Vec<TcpStream> = (0..CARELESS_CLIENTS).map(connect).collect();
    thread::scope(|scope| {
        for stream in &streams {
            scope.spawn(move || repeat(script, stream));
        }
        table += &row("beside 30 endless scripts", probe, phase);
        for stream in &streams {
            stream.shutdown(Shutdown::Both).expect("the connection is open");
        }
    });

    if !plan.is_test {
        thread::sleep(RECOVERY);
    }
    table + &row("from 2 s after their clients have left", probe, phase)
}

/// Sends `script` again after each reply, until the stream is shut down.
fn repeat(script: &str, mut stream: &TcpStream) {
    let command = format!("EVAL \"{script}\" 0\r\n");
    let mut replies = BufReader::new(stream).lines();
    while stream.write_all(command.as_bytes()).is_ok() && matches!(replies.next(), Some(Ok(_))) {}
}

/// Reads and writes in turn for `time`, and returns the table's row.
fn row(name: &str, probe: &mut Connection, time: Duration) -> String {
    let end = Instant::now() + time;
    let mut longest = [Duration::ZERO; 2];
    let mut pairs = 0;
    while Instant::now() < end {
        let asked = Instant::now();
        let _: Option<String> = probe.get("probe").expect("the reads succeed");
        let between = Instant::now();
        let () = probe.set("probe", "v").expect("the writes succeed");
        longest = [longest[0].max(between - asked), longest[1].max(between.elapsed())];
        pairs += 1;
    }

    let mut row = format!("| {name} |");
    for wait in longest {
        _ = write!(row, " {:.0} |", wait.as_secs_f64() * 1e3);
    }
    row + &format!(" {pairs} |\n")
}
