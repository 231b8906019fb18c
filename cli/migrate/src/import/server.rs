//! Copies a running Redis or Valkey into RDB files, one for each master.
//!
//! With these files, the import has one code path for all sources, and can resume without contacting the source again.
//! The copy is requested with `SYNC`, which gives a point-in-time snapshot. A server that refuses `SYNC` is read key by
//! key.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead as _, BufWriter, Read as _, Write as _};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use oarlock_cli::access::Connector;
use oarlock_cli::progress::{ProgressReporter, clock};
use oarlock_cli::resp::{self, Command, Connection, Header, Reply};
use oarlock_keyspace::SLOTS;
use oarlock_keyspace::rdb_file::RdbWriter;
use oarlock_shards::admin::retry::Retry;

use super::time::UnixClock;

/// How long the source may send nothing before it counts as lost. This also applies while it prepares a snapshot,
/// because it sends a line break every second during that time.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The number of keys dumped at once, whose payloads the source has to buffer for this client.
const SCAN_COUNT: usize = 200;

/// The length of the random mark that ends a snapshot whose size was not known in advance.
const MARK_BYTES: usize = 40;

/// A server that holds keys of the source.
#[derive(Clone)]
pub(super) struct Server<'a> {
    connector: &'a Connector,
    pub(super) addr: String,
    /// How long a reply may take.
    pub(super) silence_max: Duration,
}

/// The reply to `INFO`.
pub(super) struct Info(String);

/// The source has not answered, or cannot do so now.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct SourceLost(pub(super) String);

impl From<io::Error> for SourceLost {
    fn from(error: io::Error) -> Self {
        Self(error.to_string())
    }
}

/// A connection to the source for commands that read.
pub(super) struct SourceSession(pub(super) Connection);

impl SourceSession {
    /// Executes `commands` in `db`, and returns their replies. An error reply makes the whole call fail, unless it only
    /// shows that a key has changed since an earlier command, as `WRONGTYPE` does. Such errors are returned among the
    /// replies.
    pub(super) fn execute(&mut self, db: u64, commands: &[Command]) -> anyhow::Result<Vec<Reply>> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        let select = Command::from_text(&format!("SELECT {db}"));
        let retry = Retry::new(SILENCE_MAX);
        let mut replies = loop {
            self.0.send([&select].into_iter().chain(commands)).map_err(SourceLost::from)?;
            let replies: io::Result<Vec<_>> =
                (0..=commands.len()).map(|_| self.0.reply()).collect();
            let replies = replies.map_err(SourceLost::from)?;
            let runs_script =
                replies.iter().filter_map(Reply::error).any(|error| error.starts_with("BUSY"));
            if !runs_script || !retry.wait_for_next() {
                break replies;
            }
        };

        if let Some(error) = refusal_in(&replies) {
            return Err(refusal(error));
        }
        replies.remove(0);
        Ok(replies)
    }

    /// Like [`info`](Self::info), for the sections `server` and `replication`. If no reply arrives within `time`, it
    /// calls `on_silence` and keeps waiting.
    pub(super) fn watched_info(
        &mut self,
        time: Duration,
        on_silence: impl FnOnce(),
    ) -> anyhow::Result<Info> {
        const SECTIONS: &str = "server replication";

        self.0
            .send([&Command::from_text(&format!("INFO {SECTIONS}"))])
            .map_err(SourceLost::from)?;
        let input = self.0.input();
        let silence_max = input.get_ref().socket().read_timeout()?;
        input.get_ref().socket().set_read_timeout(Some(time))?;
        if io::BufRead::fill_buf(input)
            .is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
        {
            on_silence();
        }
        input.get_ref().socket().set_read_timeout(silence_max)?;

        let reply = self.0.reply().map_err(SourceLost::from)?;
        // A source that is running a long script replies with a `BUSY` error. Fall back to `info`, which retries until
        // the script has finished.
        if reply.error().is_some() { self.info(SECTIONS) } else { Ok(Info::from_reply(&reply)) }
    }

    pub(super) fn info(&mut self, section: &str) -> anyhow::Result<Info> {
        Ok(Info::from_reply(
            &self.execute(0, &[Command::from_text(&format!("INFO {section}"))])?[0],
        ))
    }
}

/// The first error in `replies` that does not merely say that a key has changed.
pub(super) fn refusal_in(replies: &[Reply]) -> Option<&str> {
    let is_of_key = |error: &str| {
        ["WRONGTYPE", "NOGROUP", "ERR no such key"].iter().any(|it| error.starts_with(it))
    };
    replies.iter().filter_map(Reply::error).find(|error| !is_of_key(error))
}

/// The source has replied with this `error`.
pub(super) fn refusal(error: &str) -> anyhow::Error {
    let text = format!("the source has replied: {error}");
    if ["LOADING", "BUSY"].iter().any(|it| error.starts_with(it)) {
        SourceLost(text).into()
    } else {
        anyhow::Error::msg(text)
    }
}

impl Info {
    pub(super) fn from_reply(reply: &Reply) -> Self {
        Self(String::from_utf8_lossy(reply.bytes().unwrap_or_default()).into())
    }

    /// The replication offset: how many bytes of commands the server has produced for its replicas.
    pub(super) fn offset(&self) -> anyhow::Result<u64> {
        self.get("master_repl_offset")
            .and_then(|it| it.parse().ok())
            .context("the source's INFO has no master_repl_offset")
    }

    /// The major and minor version of Redis, or of the Redis that a Valkey is compatible with.
    pub(super) fn version(&self) -> Option<(u32, u32)> {
        let mut numbers = self.get("redis_version")?.split('.').map(|number| number.parse().ok());
        Some((numbers.next()??, numbers.next()??))
    }

    fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.lines().filter_map(|line| line.split_once(':'))
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.fields().find(|field| field.0 == name).map(|field| field.1)
    }

    /// Database 0 is always among them, since a proxy may list none.
    pub(super) fn databases(&self) -> BTreeSet<u64> {
        self.fields()
            .filter_map(|(name, _)| name.strip_prefix("db")?.parse().ok())
            .chain([0])
            .collect()
    }

    /// Returns a warning if `DUMP` omits part of a key at this server, whose address is `addr`.
    pub(super) fn dump_warning(&self, addr: &str) -> Option<String> {
        // Only KeyDB reports this field.
        self.get("mvcc_depth").map(|_| {
            format!(
                "warning: {addr} runs KeyDB, whose DUMP omits the expiry times of EXPIREMEMBER, so \
                 those members may never expire. If you use that command, import an RDB file instead"
            )
        })
    }

    /// Fails if the server says that it may lack keys or writes.
    fn check_is_current(&self) -> anyhow::Result<()> {
        ensure!(
            self.get("loading") != Some("1"),
            "it is still loading its data; try again when it has done so"
        );
        ensure!(
            self.get("master_link_status").is_none_or(|status| status == "up"),
            "it is a replica without a link to its master {}:{}, so it may lack writes. Import \
             from that master. If the master is gone for good, run `REPLICAOF NO ONE` on the \
             replica first",
            self.get("master_host").unwrap_or_default(),
            self.get("master_port").unwrap_or_default()
        );
        Ok(())
    }
}

impl<'a> Server<'a> {
    /// The server at `addr`, or all masters of its Redis Cluster.
    pub(super) fn masters(connector: &'a Connector, addr: &str) -> anyhow::Result<Vec<Self>> {
        let asked = Self { connector, addr: addr.to_owned(), silence_max: SILENCE_MAX };
        let (mut connection, info) = asked.connect()?;
        match info.get("redis_mode").or(info.get("server_mode")) {
            Some("cluster") => {}
            Some("sentinel") => {
                bail!("{addr} is a Sentinel; add the name of its master, with --source-master NAME")
            }
            _ => return Ok(vec![asked]),
        }

        let ranges = connection.ask("CLUSTER SLOTS")?;
        if let Some(error) = ranges.error() {
            bail!("{addr} is part of a Redis Cluster, but does not list its masters: {error}");
        }
        let ranges: Vec<_> = ranges.items().iter().filter_map(|it| master_of(it, addr)).collect();
        let served: u64 = ranges.iter().map(|(slots, _)| slots).sum();
        ensure!(
            served == u64::from(SLOTS),
            "the Redis Cluster of {addr} serves only {served} of {SLOTS} slots; see `redis-cli --cluster check`"
        );

        let mut addrs: Vec<_> = ranges.into_iter().map(|(_, addr)| addr).collect();
        addrs.sort();
        addrs.dedup();
        Ok(addrs
            .into_iter()
            .map(|addr| Self { connector, addr, silence_max: SILENCE_MAX })
            .collect())
    }

    /// Asks the Sentinel at `addr` for the master called `name`. The source's password is sent only if the Sentinel
    /// requires one.
    pub(super) fn from_sentinel(
        connector: &'a Connector,
        addr: &str,
        name: &str,
    ) -> anyhow::Result<Self> {
        let ask = |connector: &Connector| -> anyhow::Result<Reply> {
            let mut connection = connector.redis_connection(addr, SILENCE_MAX)?;
            connection.send([&Command::new(&[
                b"SENTINEL",
                b"GET-MASTER-ADDR-BY-NAME",
                name.as_bytes(),
            ])])?;
            Ok(connection.reply()?)
        };
        let mut reply = ask(&connector.anonymous())?;
        if reply.error().is_some_and(|error| error.starts_with("NOAUTH")) {
            reply = ask(connector)?;
        }

        if let Some(error) = reply.error() {
            bail!(
                "{addr} names no master: {error}. With --source-master, the URL is that of a Sentinel"
            );
        }
        let [Reply::Bulk(host), Reply::Bulk(port)] = reply.items() else {
            bail!("the Sentinel at {addr} knows no master {name:?}; `SENTINEL MASTERS` lists them");
        };
        let [host, port] = [host, port].map(|text| String::from_utf8_lossy(text));
        let addr =
            if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        Ok(Self { connector, addr, silence_max: SILENCE_MAX })
    }

    pub(super) fn connect(&self) -> anyhow::Result<(Connection, Info)> {
        let addr = &self.addr;
        let mut connection = self.connector.redis_connection(addr, self.silence_max)?;
        let reply = connection.ask("INFO");
        match reply.with_context(|| format!("no answer from {addr}; does it need rediss://?"))? {
            text @ Reply::Bulk(_) => {
                let info = Info::from_reply(&text);
                // Turn on `NO-TOUCH`, so that the import's reads do not make every key look recently used to the
                // source's eviction policy. An error reply is ignored, because the user may lack the permission.
                if info.version() >= Some((7, 2)) {
                    connection.ask("CLIENT NO-TOUCH ON")?;
                }
                Ok((connection, info))
            }
            Reply::Error(error) if error.starts_with("NOAUTH") => {
                bail!("{addr} needs a password; give it with --source-password-file")
            }
            other => bail!("{addr} refuses INFO: {}", other.error().unwrap_or("no text")),
        }
    }

    /// How many writes the server has executed since it last saved, if it reports that.
    pub(super) fn unsaved_writes(&self) -> Option<u64> {
        self.connect().ok()?.1.get("rdb_changes_since_last_save")?.parse().ok()
    }

    /// Writes the server's keys to `file` in the RDB format. If `only_db` is given, the file may still contain other
    /// databases, because a snapshot always has all of them.
    pub(super) fn copy(
        &self,
        file: &File,
        (tries_sync, only_db): (bool, Option<u64>),
        unix_clock: UnixClock,
        progress: &ProgressReporter,
    ) -> anyhow::Result<()> {
        let addr = &self.addr;
        if tries_sync {
            let (mut connection, info) = self.connect()?;
            info.check_is_current()?;
            progress.print(&format!("asking {addr} for a snapshot"));
            match begin_sync(&mut connection, &info) {
                Ok(line) => return self.receive(&mut connection, &line, file, progress),
                Err(why) => progress.print(&format!(
                    "{addr} did not provide a snapshot ({why}); reading it key by key, which is \
                     not a point-in-time copy"
                )),
            }
        }

        let (mut connection, info) = self.connect()?;
        info.check_is_current()?;
        if let Some(warning) = info.dump_warning(addr) {
            progress.print(&warning);
        }
        let mut writer = RdbWriter::begin(file, info.get("valkey_version").is_some())?;
        // A server without functions refuses this, and its reply has no items.
        for library in connection.ask("FUNCTION LIST WITHCODE")?.items() {
            writer
                .functions(library.field("library_code").and_then(Reply::bytes).unwrap_or(b""))?;
        }

        let mut count = 0;
        for db in info.databases().into_iter().filter(|db| only_db.is_none_or(|only| only == *db)) {
            scan(&mut connection, db, unix_clock, &mut writer, &mut |more| {
                count += more;
                progress.update(|| {
                    format!("{count} keys read from {addr}, {}", clock(progress.elapsed()))
                });
            })?;
        }
        self.connect()?.1.check_is_current()?;
        Ok(writer.finish().map(drop)?)
    }

    /// Receives a snapshot from `connection` into `file`. `line` is the header that the server sent before the
    /// snapshot. It gives either the snapshot's length, or `EOF:` and a random marker that follows the snapshot's last
    /// byte.
    pub(super) fn receive(
        &self,
        connection: &mut Connection,
        line: &str,
        file: &File,
        progress: &ProgressReporter,
    ) -> anyhow::Result<()> {
        let mark = line.strip_prefix("EOF:").map(str::as_bytes);
        let len = if mark.is_some() {
            u64::MAX
        } else {
            line.parse().map_err(|_| resp::unexpected(line))?
        };
        let mut input = connection.input().take(len);
        let mut out = BufWriter::new(file);
        let mut received = 0;
        let mut tail = Vec::new();

        // The server sends nothing after the mark, until this client acknowledges it.
        while received < len && mark != Some(&tail) {
            let bytes =
                input.fill_buf().map_err(|error| SourceLost::from(resp::name_silence(error)))?;
            ensure!(
                !bytes.is_empty(),
                SourceLost(format!("{} after {received} bytes", resp::closed()))
            );
            out.write_all(bytes)?;
            tail.extend_from_slice(&bytes[bytes.len().saturating_sub(MARK_BYTES)..]);
            tail.drain(..tail.len().saturating_sub(MARK_BYTES));

            let count = bytes.len();
            input.consume(count);
            received += count as u64;
            let time = clock(progress.elapsed());
            progress
                .update(|| format!("{} MiB received from {}, {time}", received >> 20, self.addr));
        }
        out.flush()?;
        Ok(file.set_len(received - mark.map_or(0, <[u8]>::len) as u64)?)
    }
}

/// The number of slots and the master's address, in one item of the reply to `CLUSTER SLOTS`.
fn master_of(range: &Reply, asked: &str) -> Option<(u64, String)> {
    let [first, last, master, ..] = range.items() else { return None };
    let [host, port, ..] = master.items() else { return None };
    let host = match str::from_utf8(host.bytes().unwrap_or_default()).ok()? {
        "" => asked.rsplit_once(':')?.0.to_owned(),
        host if host.contains(':') => format!("[{host}]"),
        host => host.to_owned(),
    };
    Some(((last.count()? + 1).checked_sub(first.count()?)?, format!("{host}:{}", port.count()?)))
}

/// Asks for a snapshot, and returns the line that announces it, without its `$`.
fn begin_sync(connection: &mut Connection, info: &Info) -> io::Result<String> {
    // A server that supports this option does not buffer later writes for this client.
    connection.ask("REPLCONF rdb-only 1")?;
    introduce_replica(connection, info)?;
    connection.send([&Command::from_text("SYNC")])?;
    line_after(connection, "$")?.map_err(io::Error::other)
}

/// Announces the import's replica capabilities.
///
/// A server that supports these capabilities can stream the snapshot without writing it to its disk. For Valkey, the
/// import also announces a version, because Valkey sends its own value types only to a replica whose version supports
/// them.
pub(super) fn introduce_replica(connection: &mut Connection, info: &Info) -> io::Result<()> {
    connection.ask("REPLCONF capa eof capa psync2")?;
    if info.get("valkey_version").is_some() {
        connection.ask("REPLCONF version 9.0.0")?;
    }
    Ok(())
}

/// Reads the next non-empty line. If it begins with `sign`, returns the rest of the line. If it is an error reply,
/// returns its text as the inner `Err`. Any other line is an I/O error.
pub(super) fn line_after(
    connection: &mut Connection,
    sign: &str,
) -> io::Result<Result<String, String>> {
    loop {
        let line = connection.line()?;
        match line.split_at_checked(1) {
            None if line.is_empty() => {}
            Some((first, rest)) if first == sign => return Ok(Ok(rest.to_owned())),
            Some(("-", error)) => return Ok(Err(error.to_owned())),
            _ => return Err(resp::unexpected(&line)),
        }
    }
}

/// Copies one database with `SCAN`, `PTTL` and `DUMP`. Tells `on_page` how many keys each page had.
fn scan(
    connection: &mut Connection,
    db: u64,
    unix_clock: UnixClock,
    writer: &mut RdbWriter<&File>,
    on_page: &mut dyn FnMut(usize),
) -> anyhow::Result<()> {
    if db != 0
        && let Some(error) = connection.ask(&format!("SELECT {db}"))?.error()
    {
        bail!("it refuses SELECT {db}: {error}");
    }

    let mut cursor = "0".to_owned();
    loop {
        let page = connection.ask(&format!("SCAN {cursor} COUNT {SCAN_COUNT}"))?;
        let [Reply::Bulk(next), Reply::Array(keys)] = page.items() else {
            bail!(
                "it refuses SCAN: {}",
                page.error().unwrap_or("its reply is not a valid page of results")
            );
        };
        let keys: Vec<_> = keys.iter().filter_map(Reply::bytes).collect();
        let of_key = |key: &&[u8]| [Command::new(&[b"PTTL", key]), Command::new(&[b"DUMP", key])];
        connection.send(&keys.iter().flat_map(of_key).collect::<Vec<_>>())?;
        for key in &keys {
            copy_key(connection, (db, key), unix_clock.millis(), writer)
                .with_context(|| format!("at the key \"{}\"", key.escape_ascii()))?;
        }

        on_page(keys.len());
        cursor = String::from_utf8_lossy(next).into_owned();
        if cursor == "0" {
            return Ok(());
        }
    }
}

/// Reads the replies to a key's expiry query and `DUMP`, and streams the payload into the file.
///
/// The expiry is relative to the Unix time `origin_millis`.
pub(super) fn copy_key(
    connection: &mut Connection,
    key: (u64, &[u8]),
    origin_millis: u64,
    writer: &mut RdbWriter<&File>,
) -> anyhow::Result<()> {
    let time_left = connection.reply()?;
    if let Some(error) = time_left.error() {
        return Err(refusal(error));
    }
    let expiry_millis = time_left.count().map(|left| origin_millis.saturating_add(left));

    let line = connection.line()?;
    let len = match Header::parse(&line) {
        // The key is gone by now.
        Some(Header::Null) => return Ok(()),
        Some(Header::Bulk(len)) => len,
        None if line.starts_with('$') => return Err(resp::unexpected(&line).into()),
        _ => bail!(
            "it refuses DUMP: {}; import a file that it has saved",
            line.trim_start_matches('-')
        ),
    };
    writer.copy_payload(key, expiry_millis, connection.input(), len).map_err(resp::name_silence)?;
    Ok(connection.line().map(drop)?)
}

#[cfg(test)]
mod tests {
    use super::Info;

    #[test]
    fn only_keydb_gets_a_warning_about_dump() {
        let warning = |text: &str| Info(text.to_owned()).dump_warning("source:6379");
        assert!(warning("redis_version:6.3.4\r\n\r\n# KeyDB\r\nmvcc_depth:0\r\n").is_some());
        assert_eq!(warning("redis_version:7.2.4\r\nvalkey_version:8.1.1\r\n"), None);
    }
}
