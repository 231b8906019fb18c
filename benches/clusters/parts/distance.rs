//! Puts when the nodes are far from each other and the clients are next to the leader.

use std::fmt::Write as _;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use crate::document::{grouped, median};
use crate::harness::delay_proxy::DelayProxy;
use crate::harness::load::{Figures, measure, median_of};
use crate::harness::nodes::Nodes;
use crate::harness::system::System;
use crate::plan::Plan;

/// How long a message takes from one node to another.
const ONE_WAY: Duration = Duration::from_millis(25);

/// How many round trips measure the delay proxy alone.
const ECHOES: usize = 20;

/// Each load: the clients, the depth of their pipelines, and the total rate of an open loop.
const LOADS: [(&str, &str, Option<&str>); 6] = [
    ("1", "1", None),
    ("64", "1", None),
    ("64", "16", None),
    ("64", "16", Some("12000")),
    ("1000", "1", Some("5000")),
    ("1000", "1", Some("12000")),
];

/// Returns the table of rates and latencies.
pub(crate) fn far_apart(plan: &Plan) -> String {
    let plan = &plan.with_long_turns();
    let nodes = Nodes::start_apart(System::Oarlock, 3, &plan.dir, ONE_WAY);
    let (leader, term) = nodes.leadership();
    let addr = nodes.addr(leader);
    let trip = round_trip().as_secs_f64() * 1e3;

    let mut table = format!(
        "### Far apart\n\nThree nodes, {} ms apart in each direction. The clients are next to the \
         leader. A round trip through the delay proxy alone takes {trip:.1} ms.\n\n\
         | clients | pipeline | offered a second | per second | p50 ms | p99 ms | p50 in round trips |\n\
         |---|---|---|---|---|---|---|\n",
        ONE_WAY.as_millis()
    );
    let loads = if plan.is_test { &LOADS[..3] } else { &LOADS[..] };
    for (clients, pipeline, rate) in loads {
        let mut flags = vec!["--addr", &addr, "--clients", clients, "--pipeline", pipeline];
        flags.extend(rate.iter().flat_map(|rate| ["--rate", rate]));
        let figures: Vec<Figures> =
            (0..plan.rounds).map(|_| measure(plan, &nodes, &flags)).collect();
        let p50 = median_of(&figures, |f| f.latency("set", "p50_ms"));
        _ = writeln!(
            table,
            "| {clients} | {pipeline} | {} | {} | {p50:.1} | {:.1} | {:.2} |",
            rate.unwrap_or("closed loop"),
            grouped(median_of(&figures, |f| f.per_second("set"))),
            median_of(&figures, |f| f.latency("set", "p99_ms")),
            p50 / (ONE_WAY.as_secs_f64() * 2e3),
        );
    }

    let (_, term_now) = nodes.leadership();
    _ = writeln!(table, "\nElections meanwhile: {}.", term_now - term);
    table
}

/// The median round trip through the delay proxy, to a thread that echoes.
fn round_trip() -> Duration {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = listener.local_addr().expect("bound").port();
    let proxy = DelayProxy::start(&[port], ONE_WAY).expect("the delay proxy starts");
    let echo = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("a connection");
        let mut bytes = [0; 256];
        while stream.read_exact(&mut bytes).is_ok() {
            stream.write_all(&bytes).expect("the echo is sent");
        }
    });

    let mut stream = TcpStream::connect(("127.0.0.1", proxy.ports[0])).expect("the proxy listens");
    stream.set_nodelay(true).expect("TCP_NODELAY can be set");
    let mut trips = Vec::new();
    for _ in 0..ECHOES {
        let began = Instant::now();
        stream.write_all(&[1; 256]).expect("the bytes are sent");
        stream.read_exact(&mut [0; 256]).expect("the echo arrives");
        trips.push(began.elapsed().as_secs_f64());
    }

    drop(stream);
    echo.join().expect("the echo thread does not panic");
    Duration::from_secs_f64(median(trips))
}
