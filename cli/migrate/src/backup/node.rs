//! The flags that name a running node, and the copy of that node's data.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use oarlock_backup as backup;
use oarlock_backup::bucket::Bucket;
use oarlock_backup::bucket::upload::back_up_by_hand;
use oarlock_backup::copy::{self, Copied, Summary};
use oarlock_backup::source::{PIECE_TIMEOUT, STATUS_TIMEOUT, Source, TIME_LIMIT};
use oarlock_cli::access::{ADDR_VARIABLE, Access, AnyNode, Connector};
use oarlock_cli::duration;
use oarlock_cli::exit::NoAnswer;
use oarlock_cli::output::remark;
use oarlock_cli::progress::{ProgressReporter, Stream, clock};
use oarlock_rpc::End;
use oarlock_rpc::tcp::{self, TcpEnd};
use oarlock_shards::admin::messages::{self, ClusterStatus};

use super::attempt::Attempt;

// The node that is copied.
#[derive(clap::Args)]
pub struct NodeArgs {
    /// The client address of the node to copy, preferably a follower. It keeps serving clients, and
    /// fetches the groups that it lacks from other nodes. If several are given, the first that
    /// responds is copied.
    #[arg(long, env = ADDR_VARIABLE, default_value = "127.0.0.1:7001")]
    addr: AnyNode,
    /// Give up if the copy takes longer than this [default: 1h].
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    timeout: Option<Duration>,
    #[command(flatten)]
    access: Access,
}

impl NodeArgs {
    /// Makes a backup in the directory of `attempt`, and verifies it by reading it back. Returns its path and a
    /// description.
    pub fn back_up(&self, attempt: &Attempt) -> anyhow::Result<(PathBuf, String)> {
        self.copy(attempt, |source, _, tell| {
            let Copied { dir, summary } = copy::copy(source, &attempt.incomplete)?;
            tell("verifying the copy");
            copy::verify(&dir).map(|()| (dir, summary))
        })
    }

    /// Makes a backup in the bucket `place`. Returns its address and a description.
    pub fn back_up_to(&self, place: &Bucket) -> anyhow::Result<(String, String)> {
        Attempt::in_temporary_dir(|attempt| {
            self.copy(attempt, |source, cluster_id, _| {
                back_up_by_hand(source, place, cluster_id, &attempt.incomplete)
            })
        })
    }

    /// Connects to the node, and calls `make` to copy its data. `make` gets the connection, the cluster's id, and a
    /// function that shows progress. Returns the result of `make` and a description of the backup.
    fn copy<T>(
        &self,
        attempt: &Attempt,
        make: impl FnOnce(&Source<'_>, u64, &dyn Fn(&str)) -> Result<(T, Summary), backup::Error>,
    ) -> anyhow::Result<(T, String)> {
        let connector = self.access.connector()?;
        let addr = self.addr.choose(&connector);
        let progress = ProgressReporter::new(Stream::Stderr);
        let tell =
            |what: &str| progress.update(|| format!("{what}, {}", clock(progress.elapsed())));
        let copied = connect(addr, &connector).and_then(|(end, cluster)| {
            let end = Arc::clone(attempt.node.get_or_init(|| end));
            let source = Source::new(end, self.timeout.unwrap_or(TIME_LIMIT), &tell);
            source.report_wait(&cluster, None);
            Ok(make(&source, cluster.cluster_id, &tell)?)
        });
        progress.erase();

        let (backup, summary) = copied.with_context(|| format!("no backup from {addr}"))?;
        if let Some(no_cut) = summary.no_cut {
            remark(format!("warning: {}", no_cut.warning()));
        }
        Ok((backup, summary.description))
    }
}

/// Connects to the node at the client address `addr`. Also returns what the node says of its cluster.
fn connect(addr: &str, connector: &Connector) -> anyhow::Result<(Arc<dyn End>, ClusterStatus)> {
    let mut options = connector.end_options(addr);
    options.call_timeout = PIECE_TIMEOUT;
    // A load balancer may put several nodes behind one address: stay with the one that answered.
    let first = TcpEnd::connect(options.clone())?;
    let cluster = messages::ask_status(&first, Instant::now() + STATUS_TIMEOUT)?
        .with_context(|| NoAnswer(format!("no answer; {}", messages::likely_cause(addr))))?;
    drop(first);
    let asked = tcp::Identity { cluster_id: cluster.cluster_id, node_id: cluster.asked };
    Ok((Arc::new(TcpEnd::connect(options.insist_on(asked))?), cluster))
}
