//! Applies the source's replication stream to the cluster, for as long as one connection to the source lasts. Keys
//! whose state in the cluster is uncertain are marked *stale*, and copied again. This module also decides when the
//! import is complete.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{anyhow, bail, ensure};
use crossbeam_channel::{Receiver, Sender, TryRecvError, unbounded};
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;

use super::batch::{self, Effect, Write};
use super::checker::{self, Checked, Round};
use super::link::{self, Link, NotMaster};
use super::other_writers::OtherWriters;
use super::recopy::{Copier, Recopy};
use super::sentinels::{self, Sentinels};
use crate::import::libraries;
use crate::import::live::{Comparison, Key};
use crate::import::report::name_of_key;
use crate::import::server::{Server, SourceLost, SourceSession};
use crate::import::state::{Baseline, Following};
use crate::import::target::Session;

/// How long one iteration of the main loop waits for the stream.
const TURN_WAIT: Duration = Duration::from_millis(20);

/// How often the lag is measured.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// How often the position is saved, and the written keys are compared.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);

/// The writers count as stopped after this time without a write.
const QUIET_MIN: Duration = Duration::from_secs(1);

/// The import tells the user that it is ready for the cutover once both the replication lag and one round of comparing
/// keys take at most this long. A longer round is accepted if the rounds have stopped getting shorter.
const READY_TIME_MAX: Duration = Duration::from_secs(2);

/// The stream counts as broken if it brings nothing for this long, while the source is ahead.
pub(super) const STALL_MAX: Duration = Duration::from_secs(5);

/// The maximum number of stale keys that are dumped at once, which limits how long the source is kept busy.
const RECOPY_KEYS_MAX: usize = 1000;

/// The number of failed rounds of comparison after which the import gives up during the cutover. A round has failed if
/// the source was idle, but keys still differed or another client wrote to the cluster.
const FAILED_ROUNDS_MAX: usize = 3;

type Save<'a> = &'a dyn Fn(Following) -> anyhow::Result<()>;

/// The state of an import that is kept across reconnections to the source.
pub(super) struct Sides<'a> {
    /// The followed server. A Sentinel may name another one after a failover.
    pub(super) server: Mutex<Server<'a>>,
    pub(super) copier: Copier<'a>,
    /// The followed databases that the cluster has.
    pub(super) databases: Vec<u64>,
    pub(super) is_ending: &'a AtomicBool,
    /// The Sentinel messages seen at that server. They are kept here so that a reconnection does not forget a failover.
    pub(super) sentinels: Mutex<Sentinels>,
}

impl<'a> Sides<'a> {
    pub(super) fn server(&self) -> Server<'a> {
        self.server.lock().clone()
    }

    fn follows(&self, db: u64) -> bool {
        self.copier.only_db.is_none_or(|only| only == db)
    }

    pub(super) fn check_database(&self, db: u64) -> anyhow::Result<()> {
        ensure!(
            self.databases.contains(&db),
            "the source uses database {db}, which the cluster does not have; end the URL with /0 to follow only that one"
        );
        Ok(())
    }

    /// Empties the database `only` in the cluster, or all followed ones.
    pub(super) fn flush(&self, only: Option<u64>) -> anyhow::Result<()> {
        let mut session = self.copier.target.session();
        for &db in self.databases.iter().filter(|db| only.is_none_or(|only| only == **db)) {
            if let Some(error) = session.execute_one(db, &[b"FLUSHDB"])?.error() {
                bail!("the cluster has replied: {error}");
            }
        }
        Ok(())
    }
}

/// The keys that are not known to be equal in the source and the cluster. The keys that the comparison thread
/// (`checker`) is currently working on are not included.
#[derive(Default)]
struct OpenKeys {
    /// Written since the checker's present round began.
    unchecked: BTreeSet<Key>,
    stale: BTreeSet<Key>,
    /// The values of some stale keys, freshly dumped from the source. They are written to the cluster once the
    /// replication stream has been applied up to the offset at which they were dumped.
    recopy: Option<Recopy>,
    /// Keys with an unacknowledged write, which may take effect late. They are compared once more at the end.
    doubted: BTreeSet<Key>,
    /// The databases that the replication stream has flushed since the current round of comparison began.
    flushed: BTreeSet<u64>,
}

/// The follower's side of the checker.
struct Rounds<'a> {
    keys: Sender<Round>,
    results: Receiver<anyhow::Result<Checked>>,
    /// How many keys the current round has compared so far. Only a round that compares all keys updates this counter.
    done: &'a AtomicUsize,
    began: Instant,
    /// Whether the current round of comparison can be the final one. It can if the user had already asked for the
    /// cutover when it began, and no keys were waiting to be copied again.
    may_be_last: bool,
    /// The result of the last round of comparison. It is held back until the replication stream has been applied up to
    /// the offset that the source had at the end of that round.
    result: Option<Checked>,
    last_took: Duration,
    failed: usize,
    is_ready: bool,
    /// When the follower first saw the request for the cutover.
    ending_since: Option<Instant>,
}

impl Rounds<'_> {
    fn compare_all_again(&mut self) -> anyhow::Result<()> {
        self.began = Instant::now();
        self.may_be_last = false;
        self.is_ready = false;
        self.last_took = Duration::MAX;
        Ok(self.keys.send(Round::All)?)
    }
}

pub(super) struct Follower<'a> {
    sides: &'a Sides<'a>,
    link: Link,
    source: SourceSession,
    is_valkey: bool,
    session: Session<'a>,
    /// The replication offset up to which an earlier connection to the source may already have applied the commands.
    /// Those commands are not sent again. Their keys are marked stale instead, so that they are copied again.
    doubtful_until: u64,
    /// Whether the stream has changed keys without naming them (`SWAPDB`), so that a full copy is needed.
    must_copy_all: bool,
    open: OpenKeys,
    other_writers: OtherWriters<'a>,
    /// Samples of the source's replication offset that the import has not reached yet, each with the time at which it
    /// was taken. The age of the oldest sample is the replication lag.
    samples: VecDeque<(Instant, u64)>,
    /// When the last write of a client was applied.
    written_at: Instant,
    active_at: SystemTime,
}

/// Information for the messages at the end of the import.
pub(super) struct Ending {
    /// Set if the import could have missed a write that another client made to the cluster. The text gives the reason.
    pub(super) blind_spot: Option<String>,
    /// The name under which Sentinels watch the source, if any do.
    pub(super) watched_as: Option<String>,
}

impl<'a> Follower<'a> {
    pub(super) fn new(
        sides: &'a Sides<'a>,
        link: Link,
        active_at: SystemTime,
    ) -> anyhow::Result<Self> {
        let (mut connection, info) = link::connect(&sides.server())?;
        ensure!(
            info.get("master_replid") == Some(&link.position.replication_id),
            SourceLost("it was restarted".to_owned())
        );
        let addr = connection.input().get_ref().socket().peer_addr().map_err(SourceLost::from)?;
        sides.sentinels.lock().note_connection(addr);
        // The first round compares all keys anyway.
        sides.copier.target.abandoned.take_has_any_ended();
        Ok(Self {
            sides,
            source: SourceSession(connection),
            is_valkey: info.get("valkey_version").is_some(),
            session: sides.copier.target.session(),
            doubtful_until: if link.has_snapshot { 0 } else { info.offset()? },
            link,
            must_copy_all: false,
            open: OpenKeys::default(),
            other_writers: OtherWriters::watch(sides.copier.target, sides.copier.only_db),
            samples: VecDeque::new(),
            written_at: Instant::now(),
            active_at,
        })
    }

    /// Makes the check for other clients' writes start at `baseline`, a reading of the nodes' write counters from an
    /// earlier connection. The first comparison then also reports the keys that were written since that reading.
    pub(super) fn look_back_to(&mut self, baseline: Baseline) {
        self.other_writers.look_back_to(baseline);
    }

    /// Returns once the user has asked for the cutover, the source's writers have stopped, and both sides are equal.
    pub(super) fn run(mut self, save: Save<'_>) -> anyhow::Result<Ending> {
        let followed = self.follow(save);
        if followed.as_ref().is_err_and(anyhow::Error::is::<SourceLost>) {
            // Apply everything that has arrived, because the source may never send it again.
            self.link.close();
            self.open.recopy = None;
            while !self.must_copy_all && self.apply().is_ok() {}
            self.save(save)?;
        }
        followed.map(|()| Ending {
            blind_spot: self.other_writers.blind_spot(),
            watched_as: self.sides.sentinels.lock().name().map(str::to_owned),
        })
    }

    fn save(&self, save: Save<'_>) -> anyhow::Result<()> {
        save(Following {
            position: (!self.must_copy_all).then(|| self.link.position.clone()),
            active_at: self.active_at,
            baseline: self.other_writers.baseline.clone(),
        })
    }

    fn follow(&mut self, save: Save<'_>) -> anyhow::Result<()> {
        let Sides { copier, databases, .. } = self.sides;
        let source = SourceSession(link::connect(&self.sides.server())?.0);
        let live = Comparison {
            source,
            cluster: copier.target.session(),
            clock: Some(copier.report.clock),
            different: BTreeSet::new(),
            with_expiring_fields: BTreeSet::new(),
        };
        let done = &AtomicUsize::new(0);

        Thread::scope(|scope| {
            let (keys, keys_receiver) = unbounded();
            let (to_follower, results) = unbounded();
            Thread::optional("import-checker").spawn_scoped(scope, move || {
                checker::run(live, databases, done, &keys_receiver, &to_follower);
            })?;
            let (_keeps_closer, stopped) = unbounded::<()>();
            Thread::optional("import-closer").spawn_scoped(scope, move || {
                while stopped.recv_timeout(SAMPLE_INTERVAL).is_err_and(|error| error.is_timeout()) {
                    copier.target.close_abandoned();
                }
            })?;
            let mut rounds = Rounds {
                keys,
                results,
                done,
                began: Instant::now(),
                may_be_last: false,
                result: None,
                last_took: Duration::MAX,
                failed: 0,
                is_ready: false,
                ending_since: None,
            };

            let [mut samples_at, mut saves_at] = [Instant::now(); 2];
            loop {
                if Instant::now() >= saves_at {
                    self.save(save)?;
                    saves_at = Instant::now() + ROUND_INTERVAL;
                }
                if Instant::now() >= samples_at {
                    self.sample_offset(&mut rounds)?;
                    samples_at = Instant::now() + SAMPLE_INTERVAL;
                }
                self.apply()?;
                ensure!(
                    self.lag().min(self.link.starved_for) < STALL_MAX,
                    SourceLost("its writes have stopped arriving".to_owned())
                );
                self.copy_stale_keys()?;
                if self.take_round(&mut rounds)? {
                    return Ok(());
                }
                copier.report.progress.update(|| self.describe(&rounds));
            }
        })
    }

    fn sample_offset(&mut self, rounds: &mut Rounds<'_>) -> anyhow::Result<()> {
        let info = self.source.watched_info(READY_TIME_MAX, || {
            rounds.is_ready = false;
            self.sides.copier.report.print("the source does not answer; do not switch now");
        })?;
        let offset = info.offset()?;
        if let Some((host, port)) = info.get("master_host").zip(info.get("master_port")) {
            bail!(NotMaster(format!(
                "the source has become a replica of {host}:{port}, which gets the writes now"
            )));
        }
        // A source that shuts down waits until each replica has either acknowledged the source's exact offset or
        // disconnected. The import never acknowledges an exact offset (see `link`). So once it has applied everything,
        // it disconnects to let the source exit.
        ensure!(
            info.get("shutdown_in_milliseconds").is_none() || self.link.position.offset < offset,
            SourceLost("it is shutting down".to_owned())
        );
        self.samples.push_back((Instant::now(), offset));
        Ok(())
    }

    /// Applies the commands that have arrived from the source. If dumped keys are waiting to be written to the cluster
    /// (`recopy`), it stops at the replication offset at which they were dumped.
    fn apply(&mut self) -> anyhow::Result<()> {
        let limit = self.open.recopy.as_ref().map_or(u64::MAX, |it| it.offset);
        self.link.wait(if self.link.position.offset < limit {
            TURN_WAIT
        } else {
            Duration::ZERO
        })?;

        // Commands of different databases do not depend on each other.
        let mut writes: BTreeMap<u64, Vec<Write>> = BTreeMap::new();
        while self.link.position.offset < limit
            && let Some(words) = self.link.take()?
        {
            if let Some(view) = self.sides.sentinels.lock().hear(&words) {
                bail!(NotMaster(format!(
                    "the Sentinels have made {} the master of {}, and it gets the writes now",
                    view.master, view.name
                )));
            }
            let db = self.link.position.db;
            match Effect::from_words(&words, db)? {
                Effect::Select(db) => self.link.position.db = db,
                Effect::Flush(only) if only.is_none_or(|db| self.sides.follows(db)) => {
                    self.note_write();
                    self.send(take(&mut writes))?;
                    self.sides.flush(only)?;
                    self.open
                        .flushed
                        .extend(only.map_or_else(|| self.sides.databases.clone(), |db| vec![db]));
                }
                Effect::SwapDatabases(both) if both.iter().any(|db| self.sides.follows(*db)) => {
                    self.must_copy_all = true;
                    bail!(SourceLost("it has swapped two databases".to_owned()));
                }
                Effect::Functions => {
                    self.note_write();
                    libraries::follow(
                        &words[1..],
                        self.sides.copier.target,
                        self.sides.copier.report,
                    )?;
                }
                Effect::Stale(keys) => {
                    for key in keys.into_iter().filter(|(db, _)| self.sides.follows(*db)) {
                        self.sides.check_database(key.0)?;
                        self.open.stale.insert(key);
                        self.note_write();
                    }
                }
                Effect::Write if self.sides.follows(db) => {
                    self.sides.check_database(db)?;
                    let write = Write::new(&words, db)?;
                    if self.link.position.offset <= self.doubtful_until {
                        self.open.stale.extend(write.keys);
                        self.note_write();
                    } else {
                        writes.entry(db).or_default().push(write);
                    }
                }
                _ => {}
            }
        }
        self.send(writes)?;
        self.samples.retain(|(_, offset)| *offset > self.link.position.offset);
        Ok(())
    }

    fn note_write(&mut self) {
        self.written_at = Instant::now();
        self.active_at = SystemTime::now();
    }

    fn send(&mut self, writes: BTreeMap<u64, Vec<Write>>) -> anyhow::Result<()> {
        for (db, mut writes) in writes {
            batch::sort_by_slot(&mut writes);
            let has_write_of_client = batch::has_write_of_client(&mut self.session, db, &writes)?;
            if has_write_of_client {
                self.note_write();
            }
            let missed = batch::send(&mut self.session, db, &writes)?;
            if missed.is_in_doubt {
                self.open.doubted.extend(missed.keys.iter().cloned());
            }
            self.open.stale.extend(missed.keys);

            // Do not count the expiry of hash fields as a write to the key. A difference in a recently written key is
            // ignored, so a hash whose fields keep expiring would otherwise never be copied again. Skipping these
            // deletions is safe, because the comparison tolerates expired fields.
            writes.retain(|write| has_write_of_client || !write.deletes_fields());
            self.open.unchecked.extend(writes.into_iter().flat_map(|write| write.keys));
        }
        Ok(())
    }

    fn copy_stale_keys(&mut self) -> anyhow::Result<()> {
        let OpenKeys { unchecked, stale, recopy, .. } = &mut self.open;
        if let Some(due) = recopy.take_if(|it| it.offset <= self.link.position.offset) {
            self.sides.copier.install(&mut self.session, &due)?;
            for key in due.keys {
                stale.remove(&key);
                unchecked.insert(key);
            }
        }
        if recopy.is_none()
            && let Some((db, _)) = stale.first()
        {
            let keys = stale
                .iter()
                .take_while(|key| key.0 == *db)
                .take(RECOPY_KEYS_MAX)
                .cloned()
                .collect();
            *recopy = Some(self.sides.copier.fetch(&mut self.source.0, self.is_valkey, keys)?);
        }
        Ok(())
    }

    /// Processes the result of the current round of comparison, if it has arrived and the stream has caught up with it,
    /// and then starts the next round. Returns whether the import is complete.
    fn take_round(&mut self, rounds: &mut Rounds<'_>) -> anyhow::Result<bool> {
        match rounds.results.try_recv() {
            Ok(result) => rounds.result = Some(result?),
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => bail!("the comparison was interrupted"),
        }
        let is_ending = self.sides.is_ending.load(Ordering::Relaxed);
        let is_due =
            rounds.began.elapsed() >= if is_ending { SAMPLE_INTERVAL } else { ROUND_INTERVAL };
        let Some(Checked { mut different, from_sample, .. }) =
            rounds.result.take_if(|it| is_due && it.offset <= self.link.position.offset)
        else {
            return Ok(false);
        };

        let is_quiet = rounds.began >= self.written_at + QUIET_MIN;
        let target = self.sides.copier.target;
        // Keep these two calls in this order. If an abandoned connection is confirmed closed between them, the first
        // has still seen it as open, and the second sees that it has ended. In the opposite order, both would miss it.
        let is_settled = !target.expects_late_writes(is_ending)?;
        let has_late_writes = target.abandoned.take_has_any_ended();
        rounds.is_ready &= is_settled;
        let is_last = is_settled
            && self.is_still_master(rounds, is_ending)?
            && rounds.may_be_last
            && is_quiet
            && different.is_empty()
            && self.open.stale.is_empty();

        different
            .retain(|key| !self.open.unchecked.contains(key) && !self.open.stale.contains(key));
        let flushed = take(&mut self.open.flushed);
        let has_changed_keys =
            different.intersection(&from_sample).any(|(db, _)| !flushed.contains(db));
        let must_count =
            is_last || has_late_writes || has_changed_keys || self.other_writers.is_due();
        let has_other_writes =
            (must_count && self.other_writers.may_have_written()?) || has_late_writes;
        if is_last && !has_other_writes {
            return Ok(true);
        }
        let report = self.sides.copier.report;
        rounds.failed = if is_quiet && is_settled && !has_late_writes {
            rounds.failed + usize::from(is_ending && (has_other_writes || !different.is_empty()))
        } else {
            0
        };
        if rounds.failed == FAILED_ROUNDS_MAX {
            return Err(self.give_up(&different));
        }

        if let Some((db, key)) = different.first().filter(|_| has_other_writes || has_changed_keys)
        {
            let example = name_of_key(*db, key);
            report.print(format_args!("{} keys differ from the source, and are replaced or deleted, such as the {example}", different.len()));
        }
        self.open.stale.append(&mut different);
        rounds.done.store(0, Ordering::Relaxed);
        if has_other_writes || has_changed_keys {
            report.print("another client has written to the cluster, or a node has failed; stop the cluster's clients. Comparing all keys again");
            return rounds.compare_all_again().map(|()| false);
        }

        self.begin_round(rounds, is_ending, is_settled).map(|()| false)
    }

    /// Whether the source is confirmed to still be the master.
    ///
    /// If Sentinels monitor the source, the cutover also needs a hello message from one of them that arrived after the
    /// user asked for the cutover. Fails if the Sentinels stay silent for too long.
    fn is_still_master(&self, rounds: &mut Rounds<'_>, is_ending: bool) -> anyhow::Result<bool> {
        let sentinels = self.sides.sentinels.lock();
        let is_trusted = sentinels.is_earlier_failover_ruled_out(Instant::now());
        let Some(heard_at) = sentinels.heard_at.filter(|_| is_ending) else {
            return Ok(is_trusted);
        };
        let since = *rounds.ending_since.get_or_insert_with(Instant::now);
        let is_confirmed = is_trusted && heard_at >= since;
        ensure!(
            is_confirmed || since.max(heard_at).elapsed() < sentinels::SILENCE_MAX,
            "the source's Sentinels have stopped sending messages, and may have chosen another \
             master. Ask them; if they have not, run the same command to resume"
        );
        Ok(is_confirmed)
    }

    /// Starts a round that compares the recently written keys. Also tells the user when a cutover would be quick.
    fn begin_round(
        &mut self,
        rounds: &mut Rounds<'_>,
        is_ending: bool,
        is_settled: bool,
    ) -> anyhow::Result<()> {
        let report = self.sides.copier.report;
        let took = rounds.began.elapsed();
        let is_steady =
            took <= READY_TIME_MAX || took >= std::mem::replace(&mut rounds.last_took, took);
        let is_quick =
            is_steady && self.lag() <= READY_TIME_MAX && self.open.stale.len() < RECOPY_KEYS_MAX;
        if is_quick && is_settled && !is_ending && !std::mem::replace(&mut rounds.is_ready, true) {
            report.print("ready: all keys are copied and compared. To switch, stop the clients that write, and press Ctrl-C here");
        }

        if rounds.is_ready {
            self.other_writers.note_all_compared();
        }
        if is_ending {
            self.open.unchecked.append(&mut self.open.doubted);
        }
        rounds.began = Instant::now();
        rounds.may_be_last = is_ending && self.open.stale.is_empty();
        Ok(rounds.keys.send(Round::Keys(take(&mut self.open.unchecked)))?)
    }

    /// Reports the `different` keys, and returns the error that ends the import.
    fn give_up(&self, different: &BTreeSet<Key>) -> anyhow::Error {
        for key in different {
            self.sides.copier.report.differs_from_source(key);
        }
        let finding = match different.len() {
            0 => "the cluster keeps getting writes that do not come from the source".to_owned(),
            count => format!("{count} keys differ from the source"),
        };
        anyhow!(
            "{finding}; if a client writes to the cluster, stop it. Run the same command to resume"
        )
    }

    fn lag(&self) -> Duration {
        self.samples.front().map_or(Duration::ZERO, |(at, _)| at.elapsed())
    }

    fn describe(&self, rounds: &Rounds<'_>) -> String {
        let work = match rounds.done.load(Ordering::Relaxed) {
            0 => format!("{} keys to compare", self.open.unchecked.len() + self.open.stale.len()),
            done => format!("{done} keys compared so far"),
        };
        let doing = match self.sides.is_ending.load(Ordering::Relaxed) {
            false => "following",
            true if self.written_at.elapsed() < QUIET_MIN => {
                "waiting for the source's writers to stop (Ctrl-C again gives up)"
            }
            true => "ending",
        };
        format!("{doing}: lag {:.1} s, {work}", self.lag().as_secs_f64())
    }
}
