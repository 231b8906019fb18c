//! `oarlock log dump`: prints the records of a directory, or the commands in a directory or an archive.

use std::io::{self, BufWriter, ErrorKind, StdoutLock, Write as _, stdout};
use std::path::{Path, PathBuf};

use anyhow::ensure;
use oarlock::storage::inspect::{self, Record};
use oarlock::storage::{DiskPersister, Entry};
use oarlock_backup::restore::survey::archived_entries;
use oarlock_backup::restore::{Observer as _, Sources};
use oarlock_cli::output::{self, remark};
use oarlock_kvserver::sharding::{Action, RequestReader};
use oarlock_migrate::backup::Attempt;
use oarlock_migrate::backup::bucket::{BucketArgs, fetch};
use oarlock_raft::PeerId;
use oarlock_shards::GroupId;

use super::each_group::for_each_group;
use super::search::{Search, name_of_entry};
use super::suggestions::Suggestions;
use crate::cmd::backup::observer::TerminalObserver;
use crate::cmd::backup::restore_command;

/// Print a node's directory record by record, or search the commands in it or in the archived log. Changes nothing.
#[derive(clap::Args)]
pub(super) struct Args {
    /// The directory of a stopped node, a backup, or the nodes' --backup-dir.
    dir: PathBuf,

    /// Print one JSON object for each record or command.
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    search: Search,

    #[command(flatten)]
    bucket: BucketArgs,
}

struct Dump<'a> {
    args: &'a Args,
    out: BufWriter<StdoutLock<'static>>,
    observer: TerminalObserver,
    reader: RequestReader,
    /// The cluster that is printed, if there are several.
    cluster_id: Option<u64>,
    suggestions: Suggestions,
    /// Whether damage may have hidden entries.
    is_damaged: bool,
}

pub(super) fn run(args: &Args) -> anyhow::Result<()> {
    ensure!(!args.search.is_reversed(), "--since is later than --until; swap them");
    let out = BufWriter::new(stdout().lock());
    let mut dump = Dump {
        args,
        out,
        observer: TerminalObserver::new(),
        reader: RequestReader::default(),
        cluster_id: None,
        suggestions: Suggestions::default(),
        is_damaged: false,
    };

    let find_sources =
        || Sources::for_all_clusters(std::slice::from_ref(&args.dir), &args.bucket.options());
    if let Some(address) = args.bucket.open(&args.dir)? {
        let clusters = find_sources()?;
        if clusters.iter().any(Sources::has_archive) {
            dump.archives(&clusters)?;
        } else {
            Attempt::in_temporary_dir(|attempt| {
                let copy = attempt.incomplete.join("data");
                remark(format_args!("reading {}", fetch(&address, &copy)?.display()));
                for_each_group(&copy, |group, folder| dump.directory(group, folder))
            })?;
        }
    } else {
        let has_no_log = matches!(DiskPersister::read_identity(&args.dir), Ok(None));
        match has_no_log.then(find_sources) {
            Some(Ok(clusters)) => dump.archives(&clusters)?,
            _ => for_each_group(&args.dir, |group, folder| dump.directory(group, folder))?,
        }
    }
    unless_unread(dump.out.flush())?;

    drop(dump.observer);
    match (&args.search.find, dump.suggestions.text(&restore_command(&args.dir, &args.bucket))) {
        (None, _) => {}
        (Some(_), None) if dump.is_damaged => {}
        (Some(text), None) => remark(format_args!("no command in this log contains {text:?}")),
        (Some(_), Some(suggestions)) => remark(suggestions),
    }
    ensure!(
        !dump.is_damaged,
        "{} is damaged, so entries may be missing from this output",
        args.dir.display()
    );
    Ok(())
}

/// Ignores a broken pipe, which means that the reader has exited, as `head` does.
fn unless_unread(written: io::Result<()>) -> io::Result<()> {
    match written {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

impl Dump<'_> {
    fn archives(&mut self, clusters: &[Sources]) -> anyhow::Result<()> {
        ensure!(
            clusters.iter().any(Sources::has_archive),
            "{} has no archived log; name one backup, or the directory of a stopped node",
            self.args.dir.display()
        );
        for sources in clusters {
            self.cluster_id = (clusters.len() > 1).then_some(sources.cluster_id);
            if let Some(id) = self.cluster_id.filter(|_| !self.args.json) {
                unless_unread(writeln!(self.out, "cluster {id}:"))?;
            }

            // Suggest restore commands only for the newest cluster that has a match. An older cluster has been replaced
            // by a restore, so a mistake in its log has already been undone.
            let from_older = std::mem::take(&mut self.suggestions);
            let groups = sources.groups()?;
            for &group in &groups {
                let named = (groups.len() > 1).then_some(group);
                let mut is_damaged = false;
                unless_unread(
                    archived_entries(sources, group, &TerminalObserver::new(), || {
                        is_damaged = true;
                    })
                    .try_for_each(|entry| self.commands(named, &entry)),
                )?;
                self.is_damaged |= is_damaged;
            }
            if self.suggestions.is_empty() {
                self.suggestions = from_older;
            }
        }
        Ok(())
    }

    fn directory(&mut self, group: Option<GroupId>, dir: &Path) -> anyhow::Result<()> {
        let shows_records = self.args.search == Search::default();
        let heading = group.filter(|_| shows_records && !self.args.json);
        let mut written = heading.map_or(Ok(()), |group| writeln!(self.out, "{group}:"));

        inspect::dump_with_data(dir, &mut |record, data| {
            let entry = match *record {
                _ if written.is_err() => return,
                Record::Entry { id, tag, .. } => Some(Entry { id, tag, data: data.into() }),
                _ => None,
            };
            self.is_damaged |= matches!(record, Record::Defect { .. });
            if shows_records {
                written = self.record(group, &with_node_ids(record), entry.as_ref());
            } else if let Some(entry) = entry {
                written = self.commands(group, &entry);
            } else if matches!(record, Record::Defect { .. }) {
                self.observer.warn(&record.to_string());
            }
        })?;

        // A missing segment produces no record in the dump, so verify the directory as well.
        if written.is_ok()
            && let Some(refusal) = inspect::verify(dir)?.refusal
        {
            self.observer.warn(&refusal.to_string());
            self.is_damaged = true;
        }
        Ok(unless_unread(written)?)
    }

    /// Prints the commands of `entry` that match.
    fn commands(&mut self, group: Option<GroupId>, entry: &Entry) -> io::Result<()> {
        let index = entry.id.index;
        let Some(request) = self.reader.read(entry) else { return Ok(()) };
        let lines = self.args.search.lines(&request);
        if lines.is_empty() {
            self.observer.progress(&|| format!("searching: entry {}", name_of_entry(group, index)));
            return Ok(());
        }

        let cluster = self.cluster_id.map_or_else(String::new, |id| format!(" --cluster-id {id}"));
        let flags = format!("--until {}{cluster}", name_of_entry(group, index - 1));
        self.suggestions.add(request.wall_micros, &lines, flags);
        self.observer.0.erase();
        lines
            .iter()
            .try_for_each(|line| line.write(&mut self.out, (group, index), self.args.json))?;
        self.out.flush()
    }

    /// Prints `record`. If the record is a log entry, the caller also passes it as `entry`, and the client commands in
    /// it are printed too.
    fn record(
        &mut self,
        group: Option<GroupId>,
        record: &Record,
        entry: Option<&Entry>,
    ) -> io::Result<()> {
        let request = entry.and_then(|entry| self.reader.read(entry));
        let lines = request.as_ref().map_or_default(|request| self.args.search.lines(request));
        let raised_level = match request.map(|request| request.action) {
            Some(Action::RaiseLevel { level, .. }) => Some(level),
            _ => None,
        };

        if self.args.json {
            let mut json = output::json(record)?;
            if let Some(group) = group {
                json["group"] = group.0.into();
            }
            if let Some(level) = raised_level {
                json["raises_level_to"] = level.number().into();
            }
            if !lines.is_empty() {
                json["commands"] = serde_json::to_value(lines)?;
            }
            return writeln!(self.out, "{json}");
        }

        let raise =
            raised_level.map_or_else(String::new, |level| format!(": raises the level to {level}"));
        writeln!(self.out, "{record}{raise}")?;
        lines.iter().try_for_each(|line| writeln!(self.out, "              {}", line.text()))
    }
}

/// Returns `record` with its replica ids replaced by the ids of their nodes.
fn with_node_ids(record: &Record) -> Record {
    let mut record = record.clone();
    if let Record::Identity { node_id: id, .. }
    | Record::Vote { voted_for: Some(id), .. }
    | Record::Batch { voted_for: Some(id), .. } = &mut record
    {
        *id = PeerId(*id).node().0;
    }
    record
}
