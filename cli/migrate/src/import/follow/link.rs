//! The connection on which the import acts as a replica of the source: `PSYNC`, the snapshot, and the replication
//! stream.
//!
//! The import acknowledges the bytes that it has received. It replies to `REPLCONF GETACK` immediately, so that it does
//! not delay `WAIT` at the source.
//!
//! However, it never acknowledges an offset at which a command ends. To ensure that, it usually reports one byte more
//! than it has received (see `off_the_commands`). Redis's `FAILOVER` promotes a replica whose offset equals the
//! master's, and it must not choose the import, which accepts no connections.

use std::cell::Cell;
use std::fs::File;
use std::io::{BufRead as _, ErrorKind};
use std::net::Shutdown;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use oarlock_cli::progress::ProgressReporter;
use oarlock_cli::resp::{self, Command, Connection, Header, Reply};
use oarlock_keyspace::Bytes;
use oarlock_sync::threads::Thread;

use super::spool::Spool;
use crate::import::server::{
    Info, SILENCE_MAX, Server, SourceLost, SourceSession, introduce_replica, line_after,
};
use crate::import::state::Position;
use crate::import::time::{EXPIRY_ERROR_MILLIS, UnixClock};

/// How often the import sends `REPLCONF ACK` without being asked.
const ACKNOWLEDGEMENT_INTERVAL: Duration = Duration::from_millis(200);

pub(super) fn connect(server: &Server<'_>) -> Result<(Connection, Info), SourceLost> {
    server.connect().map_err(|error| SourceLost(format!("{error:#}")))
}

/// The followed server is no longer the master.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct NotMaster(pub(super) String);

/// Fails if `server` does not allow this user to run `PSYNC`.
///
/// Call this only after [`check_source`] has verified the server's version. Before Redis 7.0, the `PSYNC` that this
/// function sends as a test would start a real replication.
pub(super) fn check_replication(server: &Server<'_>) -> anyhow::Result<()> {
    let (mut connection, _) = connect(server)?;
    // These commands only test the permissions. A `REPLCONF` without options does nothing, and the `PSYNC` has an
    // invalid offset on purpose. Redis checks the argument count, then the permissions, and only then rejects an offset
    // that is not a number.
    let replies = [connection.ask("PSYNC ? none")?, connection.ask("REPLCONF")?];
    let mut errors = replies.iter().filter_map(Reply::error);
    errors
        .find(|error| !error.contains("not an integer") && !is_passing(error))
        .map_or(Ok(()), |error| Err(no_replication(error)))
}

fn is_passing(error: &str) -> bool {
    ["NOMASTERLINK", "LOADING"].iter().any(|it| error.starts_with(it))
}

fn no_replication(error: &str) -> anyhow::Error {
    let fix = if error.starts_with("NOPERM") {
        "Give its user +psync +replconf, or stop the writers and import without --follow"
    } else {
        "Managed services take no replicas; stop the writers, and import without --follow"
    };
    anyhow!("the source refuses PSYNC: {}. {fix}", error.trim())
}

/// Fails unless `server` can be followed into a cluster with this `clock`.
pub(super) fn check_source(server: &Server<'_>, clock: UnixClock) -> anyhow::Result<()> {
    let (connection, info) = connect(server)?;
    let addr = &server.addr;
    ensure!(
        info.version() >= Some((7, 0)),
        "--follow needs Redis 7.0 or later, or Valkey; import {addr} without that flag"
    );
    ensure!(
        info.get("cluster_enabled") != Some("1"),
        "--follow takes no Redis Cluster; import it without that flag"
    );
    if let Some((host, port)) = info.get("master_host").zip(info.get("master_port")) {
        bail!(NotMaster(format!("{addr} is a replica; follow its master {host}:{port}")));
    }

    // `SCAN` and `DUMP` check early that the user has the permissions for comparing and copying keys.
    let commands = ["TIME", "SCAN 0 COUNT 1", "DUMP oarlock-import"].map(Command::from_text);
    let earliest = clock.millis().saturating_sub(EXPIRY_ERROR_MILLIS);
    let replies = SourceSession(connection).execute(0, &commands)?;
    let theirs = UnixClock::from_reply(&replies[0])
        .context("the source's reply to TIME is no time")?
        .millis();
    ensure!(
        (earliest..=clock.millis() + EXPIRY_ERROR_MILLIS).contains(&theirs),
        "the clocks of the source and of the cluster differ by {} ms, so keys would expire at other moments; set them",
        theirs.abs_diff(clock.millis())
    );
    Ok(())
}

/// Dropping this value ends the connection.
pub(super) struct Link {
    /// Whether the stream follows a snapshot (a full resynchronisation), instead of continuing an earlier stream.
    pub(super) has_snapshot: bool,
    /// The position after the last command that `take` returned.
    pub(super) position: Position,
    spool: Arc<Spool>,
    /// Bytes of the stream. The first `taken` of them are before `position`.
    buffer: Vec<u8>,
    taken: usize,
    /// How long the follower has waited since the last byte.
    pub(super) starved_for: Duration,
    receiver: Option<Thread>,
}

impl Link {
    /// Requests the replication stream, starting at `from` if that is given.
    ///
    /// If the source performs a full resynchronisation instead, its snapshot is written to `snapshot`, and `snapshots`
    /// is incremented.
    pub(super) fn open(
        server: &Server<'_>,
        from: Option<&Position>,
        (snapshot, snapshots): (&File, &Cell<u32>),
        dir: &Path,
        progress: &ProgressReporter,
    ) -> anyhow::Result<Self> {
        progress.print(&format!("asking {} for its writes, as a replica", server.addr));
        let (mut connection, info) = connect(server)?;
        let wanted =
            from.map_or("? -1".to_owned(), |it| format!("{} {}", it.replication_id, it.offset + 1));
        let answer = introduce_replica(&mut connection, &info)
            .and_then(|()| connection.send([&Command::from_text(&format!("PSYNC {wanted}"))]))
            .and_then(|()| line_after(&mut connection, "+"));
        // Count the attempt as a snapshot unless the source has refused it or continues the old stream. That includes a
        // missing reply, because the source may fork and then drop the connection before it sends its reply.
        let is_refused_or_partial = answer
            .as_ref()
            .is_ok_and(|it| it.as_ref().map_or(true, |line| line.starts_with("CONTINUE")));
        snapshots.set(snapshots.get() + u32::from(!is_refused_or_partial));
        let answer = answer.map_err(SourceLost::from)?.map_err(|error| {
            if is_passing(&error) { SourceLost(error).into() } else { no_replication(&error) }
        })?;

        let (position, has_snapshot) = match (&answer.split(' ').collect::<Vec<_>>()[..], from) {
            (["CONTINUE"], Some(from)) => (from.clone(), false),
            (&["CONTINUE", id], Some(from)) => {
                (Position { replication_id: id.to_owned(), ..from.clone() }, false)
            }
            (&["FULLRESYNC", id, offset], _) => {
                let announcement = line_after(&mut connection, "$")
                    .map_err(SourceLost::from)?
                    .map_err(SourceLost)?;
                server.receive(&mut connection, &announcement, snapshot, progress)?;
                (Position { replication_id: id.to_owned(), offset: offset.parse()?, db: 0 }, true)
            }
            _ => bail!(resp::unexpected(&answer)),
        };

        let spool = Arc::new(Spool::within(dir)?);
        let socket = connection.input().get_ref().socket().try_clone()?;
        socket.set_read_timeout(Some(ACKNOWLEDGEMENT_INTERVAL))?;
        let receiver = Thread::optional("import-stream").spawn({
            let spool = Arc::clone(&spool);
            move || spool.end(receive(&mut connection, &spool, position.offset))
        })?;
        let receiver = receiver.stopped_by(move || _ = socket.shutdown(Shutdown::Both));
        Ok(Self {
            has_snapshot,
            position,
            spool,
            buffer: Vec::new(),
            taken: 0,
            starved_for: Duration::ZERO,
            receiver: Some(receiver),
        })
    }

    /// Waits up to `time_max` for more data, unless a complete command is already buffered.
    pub(super) fn wait(&mut self, time_max: Duration) -> anyhow::Result<()> {
        if parse(&self.buffer[self.taken..])?.is_some() {
            return Ok(());
        }
        self.buffer.drain(..std::mem::take(&mut self.taken));
        let len = self.buffer.len();
        self.spool.read(&mut self.buffer, time_max)?;
        self.starved_for =
            if self.buffer.len() == len { self.starved_for + time_max } else { Duration::ZERO };
        Ok(())
    }

    /// Ends the connection. The commands that have arrived can still be taken.
    pub(super) fn close(&mut self) {
        self.receiver = None;
    }

    /// The words of the next command, if it has arrived.
    pub(super) fn take(&mut self) -> anyhow::Result<Option<Vec<Bytes>>> {
        let Some((words, len)) = parse(&self.buffer[self.taken..])? else { return Ok(None) };
        self.taken += len;
        self.position.offset += len as u64;
        Ok(Some(words.into_iter().map(Bytes::from).collect()))
    }
}

/// Writes the replication stream, which continues at `offset`, into the `spool` file, and acknowledges it to the
/// source. Returns the error that ended the stream.
///
/// A source pings its replicas every ten seconds, so a long silence means that it is lost.
fn receive(connection: &mut Connection, spool: &Spool, mut offset: u64) -> anyhow::Error {
    const QUESTION: &[u8] = b"GETACK";

    // The last few bytes, kept because a `GETACK` may be split across two reads.
    let mut tail = Vec::new();
    let mut heard_at = Instant::now();
    let mut acknowledges_at = heard_at;
    let error = loop {
        if Instant::now() >= acknowledges_at {
            acknowledges_at = Instant::now() + ACKNOWLEDGEMENT_INTERVAL;
            // Ignore errors. A later read reports a broken connection, after returning the bytes that did arrive.
            _ = connection.send([&Command::from_text(&format!(
                "REPLCONF ACK {}",
                off_the_commands(offset, &tail)
            ))]);
        }

        match connection.input().fill_buf() {
            Ok([]) => break resp::closed(),
            Ok(bytes) => {
                if let Err(error) = spool.write(bytes) {
                    return anyhow!("cannot keep the source's writes in --state-dir: {error}");
                }
                let len = bytes.len();
                offset += len as u64;
                tail.extend_from_slice(bytes);
                if memchr::memmem::find(&tail, QUESTION).is_some() {
                    acknowledges_at = Instant::now();
                }
                tail.drain(..tail.len().saturating_sub(QUESTION.len() - 1));
                connection.input().consume(len);
                heard_at = Instant::now();
            }
            Err(error)
                if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
                    && heard_at.elapsed() < SILENCE_MAX => {}
            Err(error) => break resp::name_silence(error),
        }
    };
    SourceLost::from(error).into()
}

/// Returns an offset at which no command can end: `offset` itself, or the next one.
///
/// `tail` holds the bytes before `offset`. Every command ends with `\r\n`. If the last byte is `\r`, no command ends at
/// `offset`. Otherwise none can end at `offset + 1`.
fn off_the_commands(offset: u64, tail: &[u8]) -> u64 {
    offset + u64::from(tail.last() != Some(&b'\r'))
}

type Words<'a> = Vec<&'a [u8]>;

/// Parses the command at the start of `bytes` into its words and its length. Returns `None` if it is incomplete.
fn parse(bytes: &[u8]) -> anyhow::Result<Option<(Words<'_>, usize)>> {
    let mut rest = bytes;
    let mut words = Vec::new();
    let mut count = None;
    while count != Some(words.len() as u64) {
        let Some(end) = rest.iter().position(|byte| *byte == b'\n') else { return Ok(None) };
        let line = String::from_utf8_lossy(rest[..end].trim_ascii_end());
        rest = &rest[end + 1..];

        match (Header::parse(&line), count) {
            (Some(Header::Array(len @ 1..)), None) => count = Some(len),
            (Some(Header::Bulk(len)), Some(_)) => {
                let Some((word, [_, _, after @ ..])) = rest.split_at_checked(len as usize) else {
                    return Ok(None);
                };
                words.push(word);
                rest = after;
            }
            _ => bail!(
                "expected a command in the source's replication stream: {}",
                resp::unexpected(&line)
            ),
        }
    }
    Ok(Some((words, bytes.len() - rest.len())))
}
