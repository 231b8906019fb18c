//! The nodes' processes, and clients that repeat a pipeline until it succeeds.

use std::fs::{self, OpenOptions};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use redis::{Connection, FromRedisValue, Pipeline, RedisResult};

/// How long a client waits for an answer, and repeats a pipeline that fails.
const PATIENCE: Duration = Duration::from_secs(120);

/// The pause before a failed pipeline is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// How far a node's port for peers lies above its port for clients.
const PEER_PORT_OFFSET: u16 = 10;

pub(crate) struct Setup {
    pub(crate) binary: PathBuf,
    pub(crate) dir: PathBuf,
    pub(crate) count: u16,
    pub(crate) port: u16,
    /// Each node's `ulimit -d`; 0 for none.
    pub(crate) memory_mib: u64,
}

/// A running cluster. Dropping it kills the nodes.
pub(crate) struct Nodes {
    setup: Setup,
    children: Vec<Child>,
}

impl Nodes {
    /// Starts a new cluster, and waits until it takes writes.
    pub(crate) fn start(setup: Setup) -> anyhow::Result<Self> {
        let mut nodes = Self { setup, children: Vec::new() };
        nodes.restart()?;
        Ok(nodes)
    }

    /// Kills all nodes and starts them again. Returns how long it took until they took a write.
    pub(crate) fn restart(&mut self) -> anyhow::Result<Duration> {
        self.check_running()?;
        self.kill();

        let began = Instant::now();
        for nth in 0..self.setup.count {
            self.children.push(self.command(nth)?.spawn()?);
        }
        let written = self.client(0).insist::<()>(redis::pipe().set("ready", 1));
        self.check_running()?;
        written.map(|()| began.elapsed())
    }

    fn command(&self, nth: u16) -> anyhow::Result<Command> {
        let Setup { binary, dir, count, port, memory_mib } = &self.setup;
        let peer_addr = |nth| format!("127.0.0.1:{}", port + PEER_PORT_OFFSET + nth);
        let limit = match memory_mib {
            0 => String::new(),
            mib => format!("ulimit -d {} &&", mib << 10),
        };

        let id = (nth + 1).to_string();
        let mut command = Command::new("sh");
        command.args(["-c", &format!(r#"{limit} exec "$0" "$@""#)]).arg(binary);
        command.args(["serve", "--id", &id, "--dir"]).arg(dir.join(&id));
        command.args(["--client-addr", &self.addr(nth.into()), "--peer-addr", &peer_addr(nth)]);
        command.args((0..*count).map(|other| format!("--peer={}={}", other + 1, peer_addr(other))));

        let log =
            OpenOptions::new().create(true).append(true).open(dir.join(format!("{id}.log")))?;
        command.arg("--stop-with-stdin").stdin(Stdio::piped()).stderr(log);
        Ok(command)
    }

    fn addr(&self, nth: usize) -> String {
        let Setup { port, count, .. } = self.setup;
        format!("127.0.0.1:{}", usize::from(port) + nth % usize::from(count))
    }

    /// The `nth` client. Clients are spread over the nodes.
    pub(crate) fn client(&self, nth: usize) -> Client {
        Client {
            url: format!("redis://{}/", self.addr(nth)),
            connection: None,
            tally: Tally::default(),
        }
    }

    /// Adds a group to the cluster.
    pub(crate) fn add_group(&self) -> anyhow::Result<()> {
        let mut command = Command::new(&self.setup.binary);
        let output = command.args(["group", "add", "--addr", &self.addr(0)]).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    /// Fails if a node has ended.
    pub(crate) fn check_running(&mut self) -> anyhow::Result<()> {
        for (id, child) in (1..).zip(&mut self.children) {
            if let Some(status) = child.try_wait()? {
                bail!("node {id} ended with {status}: see {}/{id}.log", self.setup.dir.display());
            }
        }
        Ok(())
    }

    /// The most memory that `ulimit -d` counts for any node now, in MiB.
    pub(crate) fn data_mib(&self) -> u64 {
        let kib = |child: &Child| {
            let status = fs::read_to_string(format!("/proc/{}/status", child.id())).ok()?;
            let line = status.lines().find_map(|line| line.strip_prefix("VmData:"))?;
            line.split_whitespace().next()?.parse::<u64>().ok()
        };
        self.children.iter().filter_map(kib).max().unwrap_or(0) >> 10
    }

    /// Runs `work` for `count` clients, each on a thread and with its number. Returns what they saw,
    /// and the peak of [`data_mib`](Self::data_mib) meanwhile.
    pub(crate) fn run_clients(
        &mut self,
        count: usize,
        work: impl Fn(usize, &mut Client) -> anyhow::Result<()> + Sync,
    ) -> anyhow::Result<(Tally, u64)> {
        let clients: Vec<Client> = (0..count).map(|nth| self.client(nth)).collect();
        let work = &work;
        thread::scope(|scope| {
            let spawn = |(nth, mut client): (usize, Client)| {
                scope.spawn(move || work(nth, &mut client).map(|()| client.tally))
            };
            let threads: Vec<_> = clients.into_iter().enumerate().map(spawn).collect();

            let mut peak_mib = 0;
            while !threads.iter().all(thread::ScopedJoinHandle::is_finished) {
                peak_mib = peak_mib.max(self.data_mib());
                thread::sleep(RETRY_PAUSE);
            }
            self.check_running()?;

            let mut sum = Tally::default();
            for thread in threads {
                sum.add(thread.join().expect("a client does not panic")?);
            }
            Ok((sum, peak_mib))
        })
    }

    fn kill(&mut self) {
        // These calls fail only for a node that has ended already.
        self.children.iter_mut().for_each(|child| _ = child.kill());
        self.children.drain(..).for_each(|mut child| _ = child.wait());
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.kill();
    }
}

/// What clients saw.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    answered: u64,
    failed: u64,
    last_error: Option<String>,
    longest_wait: Duration,
}

impl Tally {
    fn add(&mut self, other: Self) {
        self.answered += other.answered;
        self.failed += other.failed;
        self.last_error = other.last_error.or(self.last_error.take());
        self.longest_wait = self.longest_wait.max(other.longest_wait);
    }
}

impl std::fmt::Display for Tally {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { answered, failed, last_error, longest_wait } = self;
        write!(
            f,
            "{answered} pipelines answered, {failed} failed, longest wait {longest_wait:.1?}"
        )?;
        last_error.iter().try_for_each(|error| write!(f, "; last error: {error:.120}"))
    }
}

/// A client that connects again when its connection breaks.
pub(crate) struct Client {
    url: String,
    connection: Option<Connection>,
    tally: Tally,
}

impl Client {
    /// Sends `pipeline` once, and pauses if it fails.
    pub(crate) fn send<T: FromRedisValue>(&mut self, pipeline: &Pipeline) -> RedisResult<T> {
        let began = Instant::now();
        let result = self.connection().and_then(|connection| pipeline.query(connection));
        self.tally.longest_wait = self.tally.longest_wait.max(began.elapsed());
        match &result {
            Ok(_) => self.tally.answered += 1,
            Err(error) => {
                self.tally.failed += 1;
                self.tally.last_error = Some(error.to_string());
                self.connection = None;
                thread::sleep(RETRY_PAUSE);
            }
        }
        result
    }

    /// Sends `pipeline` until it succeeds.
    pub(crate) fn insist<T: FromRedisValue>(&mut self, pipeline: &Pipeline) -> anyhow::Result<T> {
        let began = Instant::now();
        loop {
            match self.send(pipeline) {
                Err(_) if began.elapsed() < PATIENCE => {}
                result => return Ok(result?),
            }
        }
    }

    fn connection(&mut self) -> RedisResult<&mut Connection> {
        let connection = if let Some(connection) = self.connection.take() {
            connection
        } else {
            let connection = redis::Client::open(&*self.url)?.get_connection()?;
            connection.set_read_timeout(Some(PATIENCE))?;
            connection.set_write_timeout(Some(PATIENCE))?;
            connection
        };
        Ok(self.connection.insert(connection))
    }
}
