//! A self-test of the namespaces before a campaign relies on them. If cutting a link had no effect,
//! every round would pass without testing anything.

use std::fs;
use std::io::{self, Read as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use super::Links as _;
use super::namespaces::Namespaces;

/// How long a datagram or a connection may take over a working link.
const ARRIVES_WITHIN: Duration = Duration::from_secs(5);
const DELAY: Duration = Duration::from_millis(20);
const FRAMES: u32 = 4;

/// Creates a network of three nodes, tries every fault on it, and removes it. Fails with
/// [`Refused`](super::tools::Refused) if the machine does not allow that. Any other error is a bug
/// in this crate.
pub(super) fn run() -> anyhow::Result<()> {
    let dir = std::env::temp_dir().join(format!("oarlock-chaos-{}", std::process::id()));
    fs::create_dir_all(&dir).with_context(|| format!("{}", dir.display()))?;
    let tried = try_all(&mut Namespaces::start(3, &dir)?);
    drop(fs::remove_dir(&dir));
    tried
}

fn try_all(network: &mut Namespaces) -> anyhow::Result<()> {
    let sockets = Sockets::open(network)?;
    for (from, to) in [(1, 2), (2, 1), (3, 1)] {
        cut_one_way(network, &sockets, from, to)
            .with_context(|| format!("a cut of {from} -> {to}"))?;
    }
    unplug(network, &sockets).context("an unplugged node")?;
    slow_down(network, &sockets).context("a slow link")?;
    reset(network).context("a reset")
}

/// Checks that a cut stops the datagrams from `from` to `to`, and no others.
pub(super) fn cut_one_way(
    network: &mut Namespaces,
    sockets: &Sockets,
    from: usize,
    to: usize,
) -> anyhow::Result<()> {
    let third = 6 - from - to;
    network.cut(&[(from, to)])?;
    sockets.send(from, to, b"while it is cut")?;
    for (open_from, open_to) in [(to, from), (from, third), (third, to), (to, third)] {
        sockets.send(open_from, open_to, b"not cut")?;
    }
    // Each node must receive only the datagrams that were sent over working links. Datagrams arrive in order, so one
    // that had crossed the cut link would be received first.
    let expected = [(to, 1), (from, 1), (third, 2)];
    for (node, count) in expected {
        for _ in 0..count {
            let came = sockets.receive(node).with_context(|| format!("at node {node}"))?;
            ensure!(came == b"not cut", "node {node} received a datagram over a cut link");
        }
    }
    network.heal()?;
    sockets.send(from, to, b"healed")?;
    let came = sockets.receive(to).context("no datagram arrived after healing")?;
    ensure!(came == b"healed", "node {to} received a datagram over a cut link");
    Ok(())
}

/// Checks that an unplugged node exchanges no datagrams with nodes or clients.
fn unplug(network: &mut Namespaces, sockets: &Sockets) -> anyhow::Result<()> {
    let client = UdpSocket::bind("0.0.0.0:0")?;
    network.unplug(1)?;
    sockets.send(2, 1, b"while it is unplugged")?;
    client.send_to(b"while it is unplugged", sockets.0[0].1)?;
    sockets.send(1, 2, b"while it is unplugged")?;
    sockets.send(3, 2, b"beside it")?;
    let came = sockets.receive(2).context("at node 2")?;
    ensure!(came == b"beside it", "node 2 received a datagram from the unplugged node");
    network.heal()?;
    for (from, to) in [(2, 1), (1, 2)] {
        sockets.send(from, to, b"plugged in")?;
        let came = sockets.receive(to).with_context(|| format!("at node {to}, plugged in"))?;
        ensure!(came == b"plugged in", "node {to} received a datagram that {from} sent earlier");
    }
    Ok(())
}

fn slow_down(network: &mut Namespaces, sockets: &Sockets) -> anyhow::Result<()> {
    network.slow(&[(1, 2)], DELAY)?;
    let full = [0; 1472];
    let began = Instant::now();
    // The first two frames may pass without delay.
    for _ in 0..FRAMES {
        sockets.send(1, 2, &full)?;
    }
    for _ in 0..FRAMES {
        sockets.receive(2)?;
    }
    let took = began.elapsed();
    network.heal()?;
    ensure!(took >= DELAY, "{FRAMES} full frames took only {took:?}");
    Ok(())
}

fn reset(network: &mut Namespaces) -> anyhow::Result<()> {
    let address = network.peer_addr(2);
    let listener = network.within(2, || TcpListener::bind(address))?;
    let mut outgoing =
        network.within(1, || TcpStream::connect_timeout(&address, ARRIVES_WITHIN))?;
    let (mut accepted, _) = listener.accept()?;
    network.reset(1, 2)?;
    for stream in [&mut outgoing, &mut accepted] {
        stream.set_read_timeout(Some(ARRIVES_WITHIN))?;
        let broke = matches!(
            stream.read(&mut [0]).map_err(|error| error.kind()),
            Err(io::ErrorKind::ConnectionReset | io::ErrorKind::ConnectionAborted)
        );
        ensure!(broke, "a connection survived the reset");
    }
    Ok(())
}

/// One UDP socket for each node.
pub(super) struct Sockets(Vec<(UdpSocket, SocketAddr)>);

impl Sockets {
    pub(super) fn open(network: &Namespaces) -> anyhow::Result<Self> {
        let sockets = (1..=3).map(|id| {
            let address = network.peer_addr(id);
            let socket = network.within(id, || UdpSocket::bind(address))?;
            socket.set_read_timeout(Some(ARRIVES_WITHIN))?;
            Ok((socket, address))
        });
        Ok(Self(sockets.collect::<anyhow::Result<_>>()?))
    }

    fn send(&self, from: usize, to: usize, bytes: &[u8]) -> anyhow::Result<()> {
        self.0[from - 1].0.send_to(bytes, self.0[to - 1].1)?;
        Ok(())
    }

    fn receive(&self, at: usize) -> anyhow::Result<Vec<u8>> {
        let mut buffer = vec![0; 2048];
        let read = loop {
            match self.0[at - 1].0.recv(&mut buffer) {
                // The call is interrupted if the process was stopped and continued meanwhile.
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => break read?,
            }
        };
        buffer.truncate(read);
        Ok(buffer)
    }
}
