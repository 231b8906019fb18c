//! A network namespace for each node, with its own address and a veth link to a switch.
//!
//! The switch is a bridge in this process's namespace, where the clients run too (see `choose.rs`).
//! All MAC addresses are fixed and entered in the neighbour tables, so there is no ARP.
//!
//! To cut the link from node A to node B, A's neighbour entry for B is set to a MAC address that does not exist. A's
//! frames are then sent and silently lost. A black-hole route would not do, because the sender would get an error at
//! once. Data from B to A still arrives, but A's TCP acknowledgements for that data are lost.
//!
//! A slow link is made by limiting its bandwidth, so that sending one full-size Ethernet frame takes the requested
//! delay. Other frames queue behind that frame, and are dropped when the queue is full.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use anyhow::Context as _;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::links::{CLIENT_PORT, Links, PEER_PORT};
use super::tools::{run, run_all};

/// The length of a full frame, in bits, with its header.
const FRAME_BITS: u32 = 1514 * 8;
/// The length of a slow link's queue.
const QUEUE_FRAMES: u32 = 16;
/// The node number from which the switch's own address is derived. The clients connect from that address.
const SWITCH: usize = 254;

/// The namespaces of a cluster. Dropping this removes them.
#[derive(Default)]
pub(crate) struct Namespaces {
    /// For each node, the bind mount that keeps its namespace alive.
    files: Vec<PathBuf>,
    cut: BTreeSet<(usize, usize)>,
    /// The nodes that have a slow link.
    narrow: BTreeSet<usize>,
    unplugged: BTreeSet<usize>,
}

/// The arguments that make `ip` and `tc` read commands from standard input.
const BATCH: [&str; 2] = ["-batch", "-"];

impl Namespaces {
    /// Creates and connects `count` namespaces. Bind mounts in `dir` keep them alive.
    pub(super) fn start(count: usize, dir: &Path) -> anyhow::Result<Self> {
        let dir = dir.canonicalize().with_context(|| format!("{}", dir.display()))?;
        // If a later step fails, dropping `made` removes everything that exists by then.
        let mut made = Self::default();
        for id in 1..=count {
            let file = dir.join(format!("node-{id}.net"));
            File::create(&file).with_context(|| format!("{}", file.display()))?;
            made.files.push(file.clone());
            let mut held = std::ffi::OsString::from("--net=");
            held.push(&file);
            let mut unshare = Command::new("unshare");
            unshare.arg(held).arg("true");
            run(unshare)?;
        }

        let mut switch = String::from("link set lo up\n");
        let own = node_address(SWITCH);
        let hardware = hardware_address(SWITCH);
        writeln!(
            switch,
            "link add switch address {hardware} type bridge\nlink set switch up\n\
             addr add {own}/24 dev switch"
        )?;
        for (file, id) in made.files.iter().zip(1..) {
            let file = quoted(file);
            let hardware = hardware_address(id);
            writeln!(
                switch,
                "link add node-{id} type veth peer name eth0 address {hardware} netns {file}\n\
                 link set node-{id} master switch up"
            )?;
            switch += &neighbour(id, &hardware, "switch");
        }
        at_switch(switch)?;
        let ends = (1..=count).map(|id| (made.command(id, "ip", &BATCH), made.link_setup(id)));
        run_all(ends.collect())?;
        for id in made.ids() {
            made.await_link(id).with_context(|| format!("the link of node {id}"))?;
        }
        Ok(made)
    }

    /// Waits until the link of node `id` carries traffic. The kernel may notify the bridge of a
    /// port's carrier only after `ip` has exited, and the port drops frames until then. A TCP
    /// handshake retransmits for long enough to cover that delay.
    fn await_link(&self, id: usize) -> io::Result<()> {
        let listener = self.within(id, || TcpListener::bind((node_address(id), 0)))?;
        TcpStream::connect(listener.local_addr()?).map(drop)
    }

    fn ids(&self) -> std::ops::RangeInclusive<usize> {
        1..=self.files.len()
    }

    /// The `ip` commands that configure a node's end of its link.
    fn link_setup(&self, id: usize) -> String {
        // Turn segmentation offload off (`gso_max_segs 1`). Otherwise the kernel would send many TCP segments as one
        // oversized packet, which would pass a slow link without the intended delay.
        let own = format!(
            "link set lo up\nlink set dev eth0 gso_max_segs 1\n\
             addr add {}/24 dev eth0\nlink set eth0 up\n",
            node_address(id)
        );
        let others = self.ids().chain([SWITCH]).filter(|&other| other != id);
        own + &others.map(usual_neighbour).collect::<String>()
    }

    /// A command that runs in a node's namespace.
    fn command(&self, id: usize, program: impl AsRef<std::ffi::OsStr>, args: &[&str]) -> Command {
        let mut held = std::ffi::OsString::from("--net=");
        held.push(&self.files[id - 1]);
        let mut command = Command::new("nsenter");
        command.arg(held).arg(program).args(args);
        command
    }

    /// Opens a socket in a node's namespace, where it stays.
    pub(super) fn within<T: Send>(
        &self,
        id: usize,
        open: impl FnOnce() -> io::Result<T> + Send,
    ) -> io::Result<T> {
        let namespace = File::open(&self.files[id - 1])?;
        thread::scope(|scope| {
            // Only this thread enters the namespace. The sockets that it opens remain in that
            // namespace.
            let thread = scope.spawn(|| {
                move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
                open()
            });
            thread.join().expect("it does not panic")
        })
    }
}

impl Links for Namespaces {
    fn client_addr(&self, id: usize) -> SocketAddr {
        SocketAddr::from((node_address(id), CLIENT_PORT))
    }

    fn peer_addr(&self, id: usize) -> SocketAddr {
        SocketAddr::from((node_address(id), PEER_PORT))
    }

    fn address(&self, _: usize, to: usize) -> SocketAddr {
        self.peer_addr(to)
    }

    fn launch(&self, id: usize, program: &Path) -> Command {
        // `nsenter` and `setpriv` both `exec` the next program. The parent-death signal is for a
        // node that is paused when this process is killed, because such a node cannot notice that
        // its standard input has closed.
        let mut command = self.command(id, "setpriv", &["--pdeathsig", "KILL"]);
        command.arg(program);
        command
    }

    fn cut(&mut self, links: &[(usize, usize)]) -> anyhow::Result<()> {
        let nowhere = hardware_address(0);
        self.cut.extend(links);
        let ends = by_sender(links.iter().copied(), |to| neighbour(to, &nowhere, "eth0"));
        run_all(ends.map(|(from, input)| (self.command(from, "ip", &BATCH), input)).collect())
    }

    fn slow(&mut self, links: &[(usize, usize)], delay: Duration) -> anyhow::Result<()> {
        let rate = f64::from(FRAME_BITS) / delay.as_secs_f64().max(1e-6);
        let queue = |to: usize| {
            format!(
                "class add dev eth0 parent 1: classid 1:{to} htb rate {rate:.0}bit quantum 1514\n\
                 qdisc add dev eth0 parent 1:{to} pfifo limit {QUEUE_FRAMES}\n\
                 filter add dev eth0 parent 1: protocol ip u32 match ip dst {}/32 flowid 1:{to}\n",
                node_address(to)
            )
        };
        let ends: Vec<_> = by_sender(links.iter().copied(), queue).collect();
        self.narrow.extend(ends.iter().map(|end| end.0));
        let root = "qdisc replace dev eth0 root handle 1: htb\n";
        let ends = ends
            .into_iter()
            .map(|(from, input)| (self.command(from, "tc", &BATCH), root.to_owned() + &input));
        run_all(ends.collect())
    }

    fn reset(&mut self, one: usize, other: usize) -> anyhow::Result<()> {
        let other = node_address(other).to_string();
        run(self.command(one, "ss", &["--kill", "--tcp", "dst", &other]))
    }

    fn unplug(&mut self, id: usize) -> anyhow::Result<()> {
        self.unplugged.insert(id);
        // The node's end stays up, so the node is not told.
        at_switch(format!("link set node-{id} nomaster\n"))
    }

    fn heal(&mut self) -> anyhow::Result<()> {
        let plug = std::mem::take(&mut self.unplugged).into_iter();
        let plug = plug.map(|id| format!("link set node-{id} master switch"));
        let plug = plug.collect::<Vec<_>>().join("\n");
        if !plug.is_empty() {
            at_switch(plug)?;
        }

        let cut = std::mem::take(&mut self.cut);
        let narrow = std::mem::take(&mut self.narrow);
        let restore = by_sender(cut.into_iter(), usual_neighbour);
        let restore = restore.map(|(from, input)| (self.command(from, "ip", &BATCH), input));
        let widen = narrow
            .into_iter()
            .map(|id| (self.command(id, "tc", &BATCH), "qdisc del dev eth0 root\n".to_owned()));
        run_all(restore.chain(widen).collect())
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        let links = self.ids().map(|id| format!("link del node-{id}\n"));
        let down: String = links.chain(["link del switch\n".to_owned()]).collect();
        let mut ip = Command::new("ip");
        ip.args(["-force", "-batch", "-"]);
        // Some of these commands fail if the setup did not complete.
        drop(run_all(vec![(ip, down)]));
        for file in &self.files {
            // Unmount lazily, because a process may still have the file open.
            drop(
                Command::new("umount")
                    .arg("-l")
                    .arg(file)
                    .stdin(Stdio::null())
                    .stderr(Stdio::null())
                    .status(),
            );
            drop(fs::remove_file(file));
        }
    }
}

/// Runs `ip` commands in the namespace of the switch.
fn at_switch(input: String) -> anyhow::Result<()> {
    let mut ip = Command::new("ip");
    ip.args(BATCH);
    run_all(vec![(ip, input)])
}

/// Groups `links` by their sending node. For each sender, calls `line` once per receiver, and concatenates the commands
/// that it returns.
fn by_sender(
    links: impl Iterator<Item = (usize, usize)>,
    line: impl Fn(usize) -> String,
) -> impl Iterator<Item = (usize, String)> {
    let mut ends = BTreeMap::<usize, String>::new();
    for (from, to) in links {
        *ends.entry(from).or_default() += &line(to);
    }
    ends.into_iter()
}

/// The `ip` command that maps the address of node `id` to the MAC address `hardware`.
fn neighbour(id: usize, hardware: &str, link: &str) -> String {
    format!("neigh replace {} lladdr {hardware} dev {link} nud permanent\n", node_address(id))
}

/// The `ip` command that gives a node the true MAC address of node `id`.
fn usual_neighbour(id: usize) -> String {
    neighbour(id, &hardware_address(id), "eth0")
}

/// An address from the range for documentation (RFC 5737), which is never routed.
fn node_address(id: usize) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, u8::try_from(id).expect("there are few nodes"))
}

/// The MAC address of node `id`. There is no node 0, so the address for `id` 0 belongs to no interface.
fn hardware_address(id: usize) -> String {
    format!("02:00:c0:00:02:{id:02x}")
}

/// Quotes a path for `ip -batch`.
fn quoted(file: &Path) -> String {
    format!("\"{}\"", file.display())
}
