//! The import's access to the destination cluster. `Target` describes the cluster, and a `Session` is a connection to
//! it that fails over to another node.

use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use oarlock_cli::access::Connector;
use oarlock_cli::exit::{NoAnswer, UnknownResult};
use oarlock_cli::output::remark;
use oarlock_cli::progress::Stream;
use oarlock_cli::resp::{Command, Reply};
use oarlock_keyspace::DATABASES;
use oarlock_kvserver::resp::FrontEnd;
use oarlock_rpc::tcp::TcpEnd;
use oarlock_server::admin::writes;
use oarlock_shards::admin::messages::{self, ClusterStatus};
use oarlock_shards::admin::retry::Retry;
use oarlock_shards::node::{GROUPS_CALL, GroupsCall, GroupsReply, Report};
use oarlock_sync::display::format_duration;
use parking_lot::Mutex;

use super::abandoned::{Abandoned, Channel, NamedConnection, Node};
use super::closing::{self, STATUS_TIMEOUT, client_addr_of};
use super::tally::Tally;
use super::time::UnixClock;

/// How long the import waits for a reply before it tries another node. A running node replies within a few seconds,
/// even if it has no leader.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// How often the user is told that the import waits for the cluster.
const REMARK_INTERVAL: Duration = Duration::from_secs(10);

/// The transient errors, after which a retry of the same command may succeed.
const PASSING_ERRORS: [&str; 5] =
    ["TRYAGAIN", "CLUSTERDOWN", "UNKNOWNRESULT", "OOM not executed", "ERR max number of clients"];

/// The errors that concern the cluster or the user instead of one key, and so would recur for other keys.
const FINAL_ERRORS: [&str; 5] = ["OOM", "MISCONF", "NOAUTH", "NOPERM", "READONLY"];

/// The prefix of the error that `EXEC` returns for a refused transaction. The original error follows it.
const DISCARDED: &str = "EXECABORT Transaction discarded because of: ";

pub(super) struct Target {
    connector: Connector,
    pub(super) cluster_id: u64,
    /// The addresses to connect to, in order: the one that responded first, the others that the user gave, and the
    /// client addresses of the cluster's members.
    addrs: Vec<String>,
    /// How long the cluster may fail to take any command.
    timeout: Duration,
    /// When a session has last told the user that it waits.
    remarked_at: Mutex<Option<Instant>>,
    /// How many writes of all sessions the cluster has surely executed.
    write_count: AtomicU64,
    /// How many writes all sessions have sent.
    pub(super) tally: Tally,
    /// The index in `addrs` of the address that all sessions should use. It is shared so that, once one session has
    /// timed out on an unresponsive node, the others switch without waiting too.
    preferred: AtomicUsize,
    pub(super) abandoned: Abandoned,
    /// When abandoned connections first kept the import from ending.
    held_up_at: OnceLock<Instant>,
}

impl Target {
    /// Finds the cluster of the first node in `given` that answers.
    pub(super) fn find(
        connector: Connector,
        given: &[String],
        timeout: Duration,
        state_dir: &Path,
    ) -> anyhow::Result<Self> {
        for addr in given {
            let Some(cluster) = status_at(&connector, addr)? else { continue };
            let member_addrs = cluster.members.into_iter().filter_map(client_addr_of);
            let mut addrs = vec![addr.clone()];
            for other in given.iter().cloned().chain(member_addrs) {
                if !addrs.contains(&other) {
                    addrs.push(other);
                }
            }
            // Report wrong credentials now, instead of after retrying until the timeout.
            drop(connector.redis_connection(addr, SILENCE_MAX)?);
            return Ok(Self {
                connector,
                cluster_id: cluster.cluster_id,
                addrs,
                timeout,
                remarked_at: Mutex::default(),
                write_count: 0.into(),
                tally: Tally::default(),
                preferred: 0.into(),
                abandoned: Abandoned::new(state_dir),
                held_up_at: OnceLock::new(),
            });
        }
        bail!(NoAnswer(format!("no node of Oarlock answers at {}; see --addr", given.join(", "))))
    }

    pub(super) fn session(&self) -> Session<'_> {
        let addr = self.preferred.load(Ordering::Relaxed);
        Session { target: self, channel: None, addr, db: 0, retry: None, needs_permissions: true }
    }

    /// A session for optional commands, in which a permission error does not end the import.
    pub(super) fn lenient_session(&self) -> Session<'_> {
        Session { needs_permissions: false, ..self.session() }
    }

    /// Fails if the user lacks a permission that every import needs. It tests this by running the commands. They change
    /// nothing, because the payload of the `RESTORE` is invalid.
    pub(super) fn check_permissions(&self) -> anyhow::Result<()> {
        let lines = [
            "RESTORE oarlock-import 0 none",
            "DUMP oarlock-import",
            "SELECT 0",
            "MULTI",
            "DISCARD",
        ];
        let commands = lines.map(Command::from_text);
        let checked = self.session().execute(0, &commands);
        checked.map(drop).map_err(|error| match error.downcast() {
            Ok(UnknownResult(why)) => NoAnswer(why).into(),
            Err(error) => error,
        })
    }

    pub(super) fn write_count(&self) -> u64 {
        self.write_count.load(Ordering::Relaxed)
    }

    /// An RPC connection to the first node of this cluster that answers.
    pub(super) fn any_end(&self) -> Option<TcpEnd> {
        self.any_status().map(|(end, _)| end)
    }

    fn any_status(&self) -> Option<(TcpEnd, ClusterStatus)> {
        let (earlier, later) = self.addrs.split_at(self.preferred.load(Ordering::Relaxed));
        later.iter().chain(earlier).find_map(|addr| {
            let end = TcpEnd::connect(self.connector.end_options(addr)).ok()?;
            let cluster = messages::ask_status(&end, Instant::now() + STATUS_TIMEOUT).ok()??;
            (cluster.cluster_id == self.cluster_id).then_some((end, cluster))
        })
    }

    /// Asks the nodes to close the connections that the import gave up with unacknowledged writes, and stops tracking
    /// those that are confirmed closed. This takes some seconds if a node does not respond.
    pub(super) fn close_abandoned(&self) {
        self.abandoned.discard_replies();
        while let Some((node, names)) = self.abandoned.oldest()
            && let Some((_, cluster)) = self.any_status()
            && closing::have_ended(&self.connector, &cluster, &node, &names)
        {
            self.abandoned.note_ended(&names);
        }
    }

    /// Whether a node may still execute unacknowledged writes from a connection that the import has given up.
    /// `is_ending` says that the import is waiting to finish. In that case, the call fails once such writes have
    /// delayed the import for longer than `timeout`.
    pub(super) fn expects_late_writes(&self, is_ending: bool) -> anyhow::Result<bool> {
        let Some((Node { id, addr, .. }, _)) = self.abandoned.oldest() else { return Ok(false) };
        let why = format!(
            "node {id} at {addr} has not confirmed that it dropped some abandoned writes, and may \
             still execute them, so do not start any clients yet. Fix its network, or restart it. \
             If its machine is gone, run `oarlock member remove {id}`"
        );
        ensure!(
            !is_ending || self.held_up_at.get_or_init(Instant::now).elapsed() < self.timeout,
            UnknownResult(format!("{why}. Then run the same command again"))
        );
        self.remark_on_wait(&why);
        Ok(true)
    }

    pub(super) fn wait_for_late_writes(&self) -> anyhow::Result<()> {
        let retry = Retry::new(self.timeout);
        loop {
            self.close_abandoned();
            if !self.expects_late_writes(true)? {
                return Ok(());
            }
            retry.pause();
        }
    }

    fn remark_on_wait(&self, why: &str) {
        let mut remarked_at = self.remarked_at.lock();
        if remarked_at.is_some_and(|at| at.elapsed() < REMARK_INTERVAL) {
            return;
        }
        *remarked_at = Some(Instant::now());
        drop(remarked_at);

        let erase = Stream::Stderr.erase_sequence();
        let time = format_duration(self.timeout);
        remark(format_args!("{erase}waiting up to {time} for the cluster: {why}"));
    }

    /// The cluster's clock. If the user may not run `TIME`, this machine's clock is used instead.
    pub(super) fn clock(&self) -> anyhow::Result<UnixClock> {
        let reply = self.lenient_session().execute_one(0, &[b"TIME"])?;
        match reply.error() {
            Some(error) if error.starts_with("NOPERM") => Ok(UnixClock::from_system_time()),
            Some(error) => bail!("the cluster has replied: {error}"),
            None => {
                UnixClock::from_reply(&reply).context("the cluster's reply to TIME is malformed")
            }
        }
    }

    /// The longest value that the cluster accepts. If the user may not query it, returns a size that every cluster
    /// accepts.
    pub(super) fn value_bytes_max(&self) -> anyhow::Result<usize> {
        let mut session = self.lenient_session();
        let reply = session.execute_one(0, &[b"CONFIG", b"GET", b"proto-max-bulk-len"])?;
        if let Some(error) = reply.error().filter(|error| !error.starts_with("NOPERM")) {
            bail!("the cluster has replied: {error}");
        }
        let digits = reply.items().last().and_then(Reply::bytes);
        let bytes = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        Ok(bytes.unwrap_or(oarlock_keyspace::VALUE_BYTES_MAX))
    }

    /// The reply to `INFO memory`, or `None` if the user lacks that optional permission.
    pub(super) fn memory_info(&self) -> anyhow::Result<Option<String>> {
        let reply = self.lenient_session().execute_one(0, &[b"INFO", b"memory"])?;
        match reply.error() {
            Some(error) if error.starts_with("NOPERM") => Ok(None),
            Some(error) => bail!("the cluster has replied: {error}"),
            None => Ok(reply.bytes().map(|text| String::from_utf8_lossy(text).into_owned())),
        }
    }

    /// The databases that the cluster has, or only `only_db`, and their numbers of keys.
    pub(super) fn key_counts(&self, only_db: Option<u64>) -> anyhow::Result<Vec<(u64, u64)>> {
        let mut session = self.session();
        let mut counts = Vec::new();
        for db in (0..u64::from(DATABASES)).filter(|db| only_db.is_none_or(|only| only == *db)) {
            counts.extend(session.execute_one(db, &[b"DBSIZE"])?.count().map(|count| (db, count)));
        }
        Ok(counts)
    }

    /// The groups and their slots.
    pub(super) fn groups(&self) -> anyhow::Result<Report> {
        let addr = &self.addrs[0];
        let end = TcpEnd::connect(self.connector.end_options(addr))?;
        let deadline = Instant::now() + SILENCE_MAX;
        let reply: Option<GroupsReply> =
            messages::ask(&end, GROUPS_CALL, &GroupsCall(None), deadline)?;
        Ok(reply.with_context(|| NoAnswer::at(addr, messages::likely_cause(addr)))?.0?)
    }

    fn connect(&self, addr: &str) -> anyhow::Result<Channel<'_>> {
        // Check that the node belongs to the right cluster. If the cluster is reached through a tunnel, the address
        // that a member advertises may lead to a different cluster from this machine.
        let cluster = status_at(&self.connector, addr)?;
        let cluster = cluster.with_context(|| format!("no answer from {addr}"))?;
        ensure!(cluster.cluster_id == self.cluster_id, "{addr} is a node of another cluster");
        let mut connection = self.connector.redis_connection(addr, SILENCE_MAX)?;

        // Unlike `CLIENT SETNAME`, this command needs no permission.
        let name = writes::new_import_name();
        let hello = connection.ask(&format!("HELLO 2 SETNAME {name}"))?;
        // Tolerate `NOAUTH`: such a connection cannot write, and the error of its first command explains the fix.
        if let Some(error) = hello.error().filter(|error| !error.starts_with("NOAUTH")) {
            bail!("{error}");
        }

        // Find out which node this connection has reached. Behind a load balancer, that may not be the node that
        // reported the status above. The client id in the reply to `HELLO` identifies the node.
        let client_id = hello.field("id").and_then(Reply::count);
        let on_other_node = client_id.filter(|id| !FrontEnd::is_client_of(cluster.asked, *id));
        let member = cluster.members.into_iter().find(|member| {
            on_other_node.map_or(member.id == cluster.asked, |client_id| {
                FrontEnd::is_client_of(member.id, client_id)
            })
        });
        let node = Node {
            cluster_id: self.cluster_id,
            id: member.as_ref().map_or(cluster.asked, |member| member.id),
            addr: addr.to_owned(),
            own_addr: member.and_then(client_addr_of),
        };
        Ok(Channel::new(connection, NamedConnection { name, node }, &self.abandoned))
    }
}

/// How many of the `commands` the node has counted as writes. Those of a transaction count only if its `EXEC` succeeds.
fn counted_writes(commands: &[&Command], replies: &[Reply]) -> u64 {
    let mut count = 0;
    let mut queued = None;
    for (command, reply) in commands.iter().zip(replies) {
        match (command.name(), reply) {
            (b"MULTI", _) => queued = Some(0),
            (b"EXEC", Reply::Array(_)) => count += queued.take().unwrap_or(0),
            (b"EXEC" | b"DISCARD", _) => queued = None,
            (name, _) if writes::is_counted(name) && !is_rejection(reply) => {
                *queued.as_mut().unwrap_or(&mut count) += 1;
            }
            _ => {}
        }
    }
    count
}

/// Whether the node has rejected the command before executing it. A node does not count such a command, but it does
/// count one that fails during execution, for example with `WRONGTYPE`.
fn is_rejection(reply: &Reply) -> bool {
    let has_failed_check = |error: &str| {
        error.starts_with("READONLY")
            || error.starts_with("ERR unknown command")
            || error.starts_with("ERR unknown subcommand")
            || error.contains(" is not available: ")
    };
    passing_error(reply).is_some() || reply.error().is_some_and(has_failed_check)
}

fn may_write(command: &Command) -> bool {
    writes::is_counted(command.name()) || command.name() == b"FUNCTION"
}

fn status_at(connector: &Connector, addr: &str) -> anyhow::Result<Option<ClusterStatus>> {
    let end = TcpEnd::connect(connector.end_options(addr))?;
    Ok(messages::ask_status(&end, Instant::now() + STATUS_TIMEOUT)?)
}

/// A connection to one node at a time.
pub(super) struct Session<'t> {
    target: &'t Target,
    channel: Option<Channel<'t>>,
    /// The index of the node's address.
    addr: usize,
    /// The database that the connection has selected.
    db: u64,
    /// The retry timer, if the last command failed.
    retry: Option<Retry>,
    /// Whether `NOPERM` ends the import. Otherwise it is a reply like any other.
    needs_permissions: bool,
}

impl Session<'_> {
    /// Executes `commands`, retries them after transient errors, and returns their replies. An error that affects the
    /// whole import, such as `OOM`, makes the call fail. So an error among the returned replies concerns only its own
    /// command.
    ///
    /// The commands must be safe to execute any number of times, in any order.
    pub(super) fn execute(&mut self, db: u64, commands: &[Command]) -> anyhow::Result<Vec<Reply>> {
        let mut replies = vec![Reply::Null; commands.len()];
        let mut open: Vec<usize> = (0..commands.len()).collect();
        while !open.is_empty() {
            let sent: Vec<_> = open.iter().map(|&index| &commands[index]).collect();
            let Some(received) = self.attempt(db, &sent)? else { continue };
            for (&index, reply) in open.iter().zip(received) {
                replies[index] = reply;
            }

            open.retain(|&index| passing_error(&replies[index]).is_some());
            if open.len() < sent.len() {
                self.note_progress();
            }
            if let Some(why) = open.first().and_then(|&index| passing_error(&replies[index])) {
                self.pause(why)?;
            }
        }
        Ok(replies)
    }

    pub(super) fn execute_one(&mut self, db: u64, words: &[&[u8]]) -> anyhow::Result<Reply> {
        Ok(self.execute(db, &[Command::new(words)])?.swap_remove(0))
    }

    /// Sends `commands` once, and returns their replies. `None` if the connection has failed, so that
    /// any of them may have taken effect.
    pub(super) fn attempt(
        &mut self,
        db: u64,
        commands: &[&Command],
    ) -> anyhow::Result<Option<Vec<Reply>>> {
        // If another session has switched to a different node, follow it, but only before a read. A write must stay on
        // this connection, because it may depend on an earlier `WATCH`.
        let has_write = commands.iter().any(|command| may_write(command));
        if !has_write && self.addr != self.target.preferred.load(Ordering::Relaxed) {
            self.leave_node();
        }

        let connected = self.connect();
        if let Some(channel) = self.channel.as_mut().filter(|_| has_write) {
            channel.prepare_for_writes()?;
        }
        match connected.and_then(|()| self.exchange(db, commands)) {
            Ok(replies) => {
                // After `UNKNOWNRESULT`, the node may still be forwarding the write to the leader. Abandon the
                // connection, so that the import does not finish before the node has confirmed that it is closed.
                let is_in_doubt = |error: &str| has_write && error.starts_with("UNKNOWNRESULT");
                if let Some(channel) = self
                    .channel
                    .take_if(|_| replies.iter().filter_map(Reply::error).any(is_in_doubt))
                {
                    self.db = 0;
                    channel.abandon()?;
                }

                let is_final = |error: &&str| FINAL_ERRORS.iter().any(|it| error.starts_with(it));
                let lasting = replies.iter().filter(|reply| passing_error(reply).is_none());
                let mut causes =
                    lasting.filter_map(Reply::error).map(|it| it.trim_start_matches(DISCARDED));
                if let Some(error) = causes.find(is_final)
                    && (self.needs_permissions || !error.starts_with("NOPERM"))
                {
                    bail!("the cluster has replied: {error}{}", fix_for(error));
                }
                Ok(Some(replies))
            }
            Err(error) => {
                let addr = &self.target.addrs[self.addr];
                if let Some(channel) = self.channel.take().filter(|_| has_write) {
                    channel.abandon()?;
                }
                let why = format!("{addr}: {error:#}");
                self.target.remark_on_wait(&why);
                self.leave_node();
                self.pause(&why).map(|()| None)
            }
        }
    }

    fn connect(&mut self) -> anyhow::Result<()> {
        if self.channel.is_none() {
            self.channel = Some(self.target.connect(&self.target.addrs[self.addr])?);
        }
        Ok(())
    }

    fn exchange(&mut self, db: u64, commands: &[&Command]) -> anyhow::Result<Vec<Reply>> {
        let connection = &mut self.channel.as_mut().expect("the session is connected").connection;
        if self.db != db {
            if let Reply::Error(error) = connection.ask(&format!("SELECT {db}"))? {
                return Ok(vec![Reply::Error(error); commands.len()]);
            }
            self.db = db;
        }

        self.target
            .tally
            .add(commands.iter().filter(|it| writes::is_counted(it.name())).count() as u64);
        connection.send(commands.iter().copied())?;
        let replies: Vec<_> =
            commands.iter().map(|_| connection.reply()).collect::<Result<_, _>>()?;
        self.target.write_count.fetch_add(counted_writes(commands, &replies), Ordering::Relaxed);
        Ok(replies)
    }

    fn leave_node(&mut self) {
        self.channel = None;
        self.db = 0;
        let next = (self.addr + 1) % self.target.addrs.len();
        // Another session may have left this node already.
        let changed = self.target.preferred.compare_exchange(
            self.addr,
            next,
            Ordering::Relaxed,
            Ordering::Relaxed,
        );
        self.addr = changed.err().unwrap_or(next);
    }

    pub(super) fn note_progress(&mut self) {
        self.retry = None;
    }

    /// Waits before the next attempt. Fails once the attempts have failed for too long.
    pub(super) fn pause(&mut self, why: &str) -> anyhow::Result<()> {
        let has_no_leader = why.starts_with("CLUSTERDOWN");
        if has_no_leader || self.retry.is_some() {
            self.target.remark_on_wait(why);
        }

        let timeout = self.target.timeout;
        if !self.retry.get_or_insert_with(|| Retry::new(timeout)).wait_for_next() {
            let time = format_duration(timeout);
            bail!(UnknownResult(format!("the cluster has accepted nothing for {time}: {why}")));
        }
        // This node may be cut off from the others.
        if has_no_leader {
            self.leave_node();
        }
        Ok(())
    }
}

/// What to do about one of the [`FINAL_ERRORS`], unless the error says it.
fn fix_for(error: &str) -> &'static str {
    match error.split(' ').next() {
        Some("NOAUTH") => " Give --user and --password-file",
        Some("NOPERM") => {
            "; name another --user, or give this one ~* +@read +@write +@transaction +select"
        }
        Some("OOM") => {
            " Raise it with CONFIG SET maxmemory, and run the same command again; with several groups each has a share of it"
        }
        _ => "",
    }
}

/// The error in `reply`, if the same command may succeed later.
pub(super) fn passing_error(reply: &Reply) -> Option<&str> {
    reply.error().filter(|error| PASSING_ERRORS.iter().any(|passing| error.starts_with(passing)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejected_write_is_not_counted_but_a_failed_write_is() {
        let command = Command::from_text("XTRIM s MAXLEN 1 ACKED");
        for (error, count) in [
            ("ERR this option is not available: the cluster is at level 4", 0),
            ("ERR unknown command 'XTRIM'", 0),
            ("ERR unknown subcommand 's'", 0),
            ("READONLY a standby has replaced this cluster", 0),
            ("WRONGTYPE Operation against a key holding the wrong kind of value", 1),
            ("CROSSSLOT Keys in request don't hash to the same slot", 1),
            ("ERR syntax error", 1),
        ] {
            let replies = [Reply::Error(error.to_owned())];
            assert_eq!(counted_writes(&[&command], &replies), count, "{error}");
        }
    }
}
