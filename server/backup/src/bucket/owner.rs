//! The object `cluster-ID/.owner`, which contains the bootstrap number of the cluster that may write to the folder.
//! `backup/ownership.rs` explains why the cluster id is not enough.

use std::sync::Arc;

use oarlock_raft::{Configuration, EntryKind};
use oarlock_shards::node::FIRST;
use oarlock_storage::Entry;

use super::layout::{ClusterFolder, pack, unpack};
use super::manifest::Manifest;
use crate::archive::blocks::Reader;
use crate::error::Error;
use crate::names::{Origin, time_in};
use crate::ownership::{Ownership, foreign_history};

const OWNER: &str = ".owner";

/// What a folder reveals about its owner.
pub(super) enum Evidence {
    /// The owner's bootstrap number, or `None` if the folder has no owner.
    Owner(Option<u64>),
    /// The folder has an owner, but the backups that would identify it are damaged. The error explains that.
    Unreadable(Error),
}

impl Evidence {
    fn into_result(self) -> Result<Option<u64>, Error> {
        match self {
            Self::Owner(owner) => Ok(owner),
            Self::Unreadable(error) => Err(error),
        }
    }
}

/// Checks that `cluster` belongs to this node's cluster, and records that in the bucket if no owner is recorded yet.
///
/// Returns `false` if the node does not know its bootstrap number yet. Fails if the folder has another owner, or if
/// the bucket cannot be read: an unreadable folder must never be taken for an empty one.
pub(crate) fn claim(cluster: &ClusterFolder, ownership: &Ownership) -> Result<bool, Error> {
    let Some(own) = ownership.bootstrap() else { return Ok(false) };
    let recorded = recorded_in(cluster)?;
    let infer = || infer_from_backups(cluster, own, |_| true)?.into_result();
    let owner = if recorded.is_some() { recorded } else { ownership.inferred_owner(own, infer)? };
    if owner.is_some_and(|owner| owner != own) {
        ownership.set_confirmed(false);
        return Err(foreign_history(&cluster.place, cluster.cluster_id));
    }

    if recorded.is_none() {
        cluster.root().put(OWNER, &pack(own.to_string().as_bytes()))?;
    }
    ownership.set_confirmed(true);
    Ok(true)
}

/// Fails if `cluster` has an owner other than the cluster with this `bootstrap` number. A folder that has only manual
/// backups has no owner. Next to damaged scheduled backups, a manual one does identify the owner, as in [`claim`].
pub(super) fn check(cluster: &ClusterFolder, bootstrap: u64) -> Result<Evidence, Error> {
    let evidence = match recorded_in(cluster)? {
        None => {
            match infer_from_backups(cluster, bootstrap, |origin| origin == Origin::Schedule)? {
                Evidence::Unreadable(_) => infer_from_backups(cluster, bootstrap, |_| true)?,
                readable @ Evidence::Owner(_) => readable,
            }
        }
        recorded => Evidence::Owner(recorded),
    };
    if matches!(evidence, Evidence::Owner(Some(owner)) if owner != bootstrap) {
        return Err(foreign_history(&cluster.place, cluster.cluster_id));
    }
    Ok(evidence)
}

/// The recorded owner, or `None` if the object is missing or damaged.
fn recorded_in(cluster: &ClusterFolder) -> Result<Option<u64>, Error> {
    let root = cluster.root();
    let packed = match root.get(OWNER) {
        Err(oarlock_bucket::Error::Missing(_)) => return Ok(None),
        packed => packed?,
    };
    let content = unpack(&root, OWNER, &packed).ok();
    Ok(content.and_then(|bytes| String::from_utf8(bytes).ok()?.parse().ok()))
}

/// The bootstrap number in the newest readable backup whose origin `counts`. Scheduled backups take precedence over
/// manual ones. This protects a folder whose owner object is lost, or was written by a release without such objects.
///
/// The evidence is unreadable if the folder has scheduled backups and no backup identifies the owner. The damage may be
/// repairable, for example from older object versions, and a cluster that claimed the folder would prune those backups.
fn infer_from_backups(
    cluster: &ClusterFolder,
    own: u64,
    counts: impl Fn(Origin) -> bool,
) -> Result<Evidence, Error> {
    let objects = cluster.backups().objects()?;
    let dated = objects.into_iter().filter_map(|object| {
        let (origin, time) = time_in(&object.name)?;
        counts(origin).then_some((origin == Origin::Schedule, time, object.name))
    });
    let mut names: Vec<_> = dated.collect();
    names.sort();

    let mut damage = None;
    for (is_scheduled, _, name) in names.iter().rev() {
        match bootstrap_in_backup(cluster, name, own) {
            Ok(Some(number)) => return Ok(Evidence::Owner(Some(number))),
            Err(error @ Error::Unavailable(_)) => return Err(error),
            Err(error) if *is_scheduled => _ = damage.get_or_insert(error),
            Ok(None) | Err(_) => {}
        }
    }
    Ok(damage.map_or(Evidence::Owner(None), |error| {
        Evidence::Unreadable(Error::Failed(format!(
            "cannot tell which cluster owns {}, so this cluster writes and deletes nothing there: {error}. Repair \
             those backups, delete them, or give this cluster another destination",
            cluster.backups()
        )))
    }))
}

/// The bootstrap number in the backup `name`. The backup's log is downloaded only if its snapshot does not have the
/// number `own`. In that case the last configuration decides, as it does in a running node.
fn bootstrap_in_backup(
    cluster: &ClusterFolder,
    name: &str,
    own: u64,
) -> Result<Option<u64>, Error> {
    let manifest = Manifest::read(&cluster.backups(), name)?;
    if manifest.may_be_foreign {
        return Ok(None);
    }
    let Some(copy) = manifest.groups.get(&FIRST.0) else { return Ok(None) };
    let mut number = copy.snapshot.as_ref().and_then(|head| bootstrap_in(&head.configuration));
    if number == Some(own) || copy.log.is_empty() {
        return Ok(number);
    }

    let chunks = cluster.chunks();
    let mut log = Vec::new();
    for chunk in &copy.log {
        log.extend(unpack(&chunks, &chunk.name, &chunks.get(&chunk.name)?)?);
    }
    let mut reader = Reader::from_bytes(Arc::new(log));
    for index in copy.base_index() + 1..=copy.last_index {
        number = reader.entry_at(index)?.as_ref().and_then(bootstrap_in_entry).or(number);
    }
    Ok(number)
}

/// The bootstrap number in an encoded Raft configuration.
pub(super) fn bootstrap_in(configuration: &[u8]) -> Option<u64> {
    Some(Configuration::decode(configuration).ok()?.bootstrap_number())
}

/// The bootstrap number in `entry`, if that is a configuration entry.
pub(super) fn bootstrap_in_entry(entry: &Entry) -> Option<u64> {
    if entry.tag == EntryKind::Configuration.tag() { bootstrap_in(&entry.data) } else { None }
}
