//! `oarlock verify`: starts a comparison of the replicas of every group, and prints the result for each replica.

use std::time::{Duration, Instant};

use oarlock_cli::access::{ADDR_VARIABLE, Access, AnyNode};
use oarlock_cli::exit::{DAMAGE_FOUND, NOT_ALL_VERIFIED};
use oarlock_cli::output::{json, say, write};
use oarlock_cli::progress::{ProgressReporter, Stream, clock};
use oarlock_cli::table::aligned;
use oarlock_raft::{ComparedReplica, Comparison, Outcome, Verdict, VerifyState};
use oarlock_rpc::{Denial, End};
use oarlock_server::health::finding::name_of;
use oarlock_shards::GroupId;
use oarlock_shards::admin::messages::ask;
use oarlock_shards::admin::retry::Retry;
use oarlock_shards::admin::verify::{VERIFY, VerifyRequest};
use serde::Serialize;

use crate::cmd::health;

const CALL_TIMEOUT: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The command gives up on a group when no leader of it has answered for this long.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The command also gives up when the group's replicas have read nothing for this long.
///
/// A leader has its own, shorter timeout for a replica that makes no progress. If this timeout expires, the leader
/// itself must be stalled.
const STALL_MAX: Duration = Duration::from_secs(180);

/// Compare the data of all replicas now, and have each replica check its files. The cluster keeps
/// serving clients.
///
/// The exit code is 0 if all replicas of every group agree and have no damaged file, 11 if a
/// replica differs or has a damaged file, and 12 if some replicas could not be compared.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The client address of any node. If several are given, the first that responds is used.
    #[arg(long, env = ADDR_VARIABLE, default_value = "127.0.0.1:7001")]
    addr: AnyNode,
    /// Print JSON instead of a table.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    access: Access,
}

/// Prints the result, and returns the exit code.
pub(crate) fn run(args: &Args) -> anyhow::Result<u8> {
    let connector = args.access.connector()?;
    let addr = args.addr.choose(&connector);
    let anonymous = args.access.anonymous_connector()?;
    let mut groups = health::ask(addr, &anonymous)?.groups;
    let end = connector.end_to(addr, CALL_TIMEOUT)?;

    // The queried node may be lagging and not know every group yet. So verify the groups that it lists, then ask for
    // the list again, until no new group appears. The list of groups is stored in group 1, so it is complete once the
    // node's replica of group 1 has passed the comparison.
    let mut verifications: Vec<GroupVerification> = Vec::new();
    let mut knows_all_groups = true;
    while !groups.is_empty() {
        verifications.extend(groups.iter().map(|it| GroupVerification::new(GroupId(it.id))));
        verify_all(&end, &mut verifications)?;
        let health = health::ask(addr, &anonymous);
        knows_all_groups = health.is_ok();
        groups = health.map_or_default(|it| it.groups);
        groups.retain(|group| verifications.iter().all(|it| it.request.group.0 != group.id));
    }

    let mut report = Report::new(verifications.into_iter().filter_map(|it| it.result).collect());
    if !knows_all_groups {
        report.result = report.result.min(Conclusion::Incomplete);
    }
    if args.json {
        say(format_args!("{:#}", json(&report)?))?;
    } else {
        write(report.text().as_bytes())?;
    }
    Ok(match report.result {
        Conclusion::Healthy => 0,
        Conclusion::Damaged => DAMAGE_FOUND,
        Conclusion::Incomplete => NOT_ALL_VERIFIED,
    })
}

/// Polls all groups until each has a result.
fn verify_all(end: &dyn End, verifications: &mut [GroupVerification]) -> Result<(), Denial> {
    let progress = ProgressReporter::new(Stream::Stderr);
    loop {
        for verification in verifications.iter_mut().filter(|it| it.result.is_none()) {
            verification.step(end).inspect_err(|_| progress.erase())?;
        }
        let done = verifications.iter().filter(|it| it.result.is_some()).count();
        if done == verifications.len() {
            progress.erase();
            return Ok(());
        }

        let mib = verifications.iter().map(|it| it.bytes).sum::<u64>() >> 20;
        let time = clock(progress.elapsed());
        let all = verifications.len();
        progress.update(|| format!("{done} of {all} groups done, {mib} MiB read, {time}"));
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// The comparison of one group, while it is under way.
struct GroupVerification {
    request: VerifyRequest,
    /// How many bytes its replicas have read.
    bytes: u64,
    answers: Retry,
    advances: Retry,
    result: Option<GroupReport>,
}

impl GroupVerification {
    fn new(group: GroupId) -> Self {
        Self {
            request: VerifyRequest { group, ticket: None, forwarded: false },
            bytes: 0,
            answers: Retry::new(SILENCE_MAX),
            advances: Retry::new(STALL_MAX),
            result: None,
        }
    }

    fn step(&mut self, end: &dyn End) -> Result<(), Denial> {
        let group = self.request.group.0;
        let state = ask(end, VERIFY, &self.request, Instant::now() + CALL_TIMEOUT)?;
        let now = Instant::now();
        let obstacle = match state {
            Some(VerifyState::Done(comparison)) => {
                self.result = Some(GroupReport::new(group, &comparison));
                return Ok(());
            }
            Some(VerifyState::Running { ticket, bytes }) => {
                self.request.ticket = Some(ticket);
                self.answers.note_progress(now);
                if std::mem::replace(&mut self.bytes, bytes) != bytes {
                    self.advances.note_progress(now);
                }
                "its leader does not advance"
            }
            Some(VerifyState::NotLeader) => "it has no leader",
            None => "its leader or the node that was asked does not answer",
        };
        if self.answers.is_over(now) || self.advances.is_over(now) {
            let error = Some(obstacle);
            self.result = Some(GroupReport { group, index: None, error, replicas: Vec::new() });
        }
        Ok(())
    }
}

#[derive(Serialize)]
struct Report {
    result: Conclusion,
    groups: Vec<GroupReport>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Conclusion {
    Damaged,
    Incomplete,
    #[serde(rename = "sound")]
    Healthy,
}

#[derive(Serialize)]
struct GroupReport {
    group: u64,
    /// The entry after which the states were compared.
    index: Option<u64>,
    /// Why the states were not compared.
    error: Option<&'static str>,
    replicas: Vec<ReplicaReport>,
}

#[derive(Serialize)]
struct ReplicaReport {
    node: u64,
    digest: Option<String>,
    verdict: ReplicaVerdict,
    /// Why the replica was not compared.
    error: Option<String>,
    damaged_files: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum ReplicaVerdict {
    Agrees,
    Diverged,
    Disputed,
    Unverified,
}

impl Report {
    fn new(groups: Vec<GroupReport>) -> Self {
        let worst = groups.iter().map(GroupReport::conclusion).min();
        Self { result: worst.unwrap_or(Conclusion::Incomplete), groups }
    }

    fn text(&self) -> String {
        let mut rows = Vec::new();
        let mut notes = Vec::new();
        let dash = || "-".to_owned();
        for GroupReport { group, index, error, replicas } in &self.groups {
            notes.extend(error.map(|why| format!("group {group} was not compared: {why}")));
            for ReplicaReport { node, digest, verdict, error, damaged_files } in replicas {
                let files = match damaged_files.len() {
                    0 if digest.is_some() => "sound".to_owned(),
                    0 => dash(),
                    count => format!("{count} damaged"),
                };
                let entry = index.map_or_else(dash, |index| index.to_string());
                let digest = digest.clone().unwrap_or_else(dash);
                rows.push([
                    group.to_string(),
                    node.to_string(),
                    entry,
                    digest,
                    name_of(verdict),
                    files,
                ]);

                let sentences = error.iter().chain(damaged_files);
                notes.extend(sentences.map(|it| format!("group {group}, node {node}: {it}")));
            }
        }

        notes.push(String::from(match self.result {
            Conclusion::Healthy => "All replicas agree, and no file is damaged.",
            Conclusion::Damaged => "Not every copy is sound. `oarlock health` says what to do.",
            Conclusion::Incomplete => "No damage was found, but not all replicas were compared.",
        }));
        let table = aligned(["group", "node", "entry", "digest", "data", "files"], &rows);
        format!("{table}\n{}\n", notes.join("\n"))
    }
}

impl GroupReport {
    fn new(group: u64, comparison: &Comparison) -> Self {
        let replicas = comparison.replicas.iter().map(ReplicaReport::new).collect();
        Self { group, index: Some(comparison.index), error: None, replicas }
    }

    fn conclusion(&self) -> Conclusion {
        let replica_conclusion = |replica: &ReplicaReport| match replica.verdict {
            _ if !replica.damaged_files.is_empty() => Conclusion::Damaged,
            ReplicaVerdict::Diverged | ReplicaVerdict::Disputed => Conclusion::Damaged,
            ReplicaVerdict::Unverified => Conclusion::Incomplete,
            ReplicaVerdict::Agrees => Conclusion::Healthy,
        };
        self.replicas.iter().map(replica_conclusion).min().unwrap_or(Conclusion::Incomplete)
    }
}

impl ReplicaReport {
    fn new(replica: &ComparedReplica) -> Self {
        let verdict = match replica.verdict {
            Verdict::Agrees => ReplicaVerdict::Agrees,
            Verdict::Diverged => ReplicaVerdict::Diverged,
            Verdict::Disputed => ReplicaVerdict::Disputed,
            _ => ReplicaVerdict::Unverified,
        };
        let why = match &replica.outcome {
            Outcome::Digest(_) => "too few other replicas have given their digests",
            Outcome::Silent => "it does not answer; it is down or cut off",
            Outcome::Behind | Outcome::Missed => "it is behind the others, or was catching up",
            Outcome::Damaged => "its data lies in a damaged file",
            Outcome::Failed(why) => why,
            _ => "it has stopped advancing",
        };
        let digest =
            if let Outcome::Digest(it) = replica.outcome { Some(it.to_string()) } else { None };
        Self {
            node: replica.id.node().0,
            digest,
            verdict,
            error: (verdict == ReplicaVerdict::Unverified).then(|| why.to_owned()),
            damaged_files: replica.damaged_files.clone(),
        }
    }
}
