//! Opens a node's directory, and starts its replicas of the groups.

use std::ops::Deref;
use std::sync::Arc;

use oarlock_kvserver::KvOptions;
use oarlock_node::{SiteOptions, StartError};
use oarlock_raft::{Cluster, Options, PeerId};
use oarlock_shards::node::ShardedNode;
use oarlock_storage::{BootstrapPermit, DiskOptions, DiskPersister};

use super::member_list::MemberList;
use crate::admin::join::{self, Caller};
use crate::capacity::Meter;
use crate::config::{Config, FixedMembers};
use crate::error::Error;
use oarlock_backup::bucket::unchecked::UncheckedBootstrap;
use oarlock_backup::schedule::{Schedule, objection_to_bootstrap};

/// Builds the options with which node `own` binds its peer address and opens its directory. A joining node may contact
/// the cluster here, to learn the cluster's id.
pub(super) fn site_options(
    config: &Config,
    own: &FixedMembers,
    list: &MemberList,
) -> Result<SiteOptions, Error> {
    let cluster_id = match &own.join {
        Some(addr) => {
            join::cluster_to_join(&config.dir, own.id, addr, own.cluster_id, &Caller::new(config)?)?
        }
        None => own.cluster_id,
    };
    Ok(SiteOptions {
        id: PeerId(own.id),
        members: list.members.iter().map(|(&id, member)| (id, member.address())).collect(),
        dir: config.dir.clone(),
        cluster_id,
        joins: own.join.is_some(),
        listen_host: list.listen_host.clone(),
        secret: config.secret.clone(),
        segment_bytes: Some(config.segment_bytes),
    })
}

/// A node's running replicas. Dropping this value stops them, although other threads may still refer to them.
pub(super) struct Groups(Arc<ShardedNode>);

impl Groups {
    pub(super) fn open(
        config: &Config,
        own: &FixedMembers,
        list: &MemberList,
        cluster: Cluster,
        persister: DiskPersister,
        schedule: &Schedule,
    ) -> Result<Self, Error> {
        let is_permitted = BootstrapPermit::in_dir(&config.dir).take().map_err(StartError::from)?;
        let may_bootstrap = config.may_bootstrap || is_permitted;
        let objection = objection(config, own, &persister, may_bootstrap);
        let may_found = may_bootstrap && objection.is_none();
        let options = KvOptions {
            raft: Options { may_found, ..Options::default() },
            client_addrs: list.client_addrs(own.id, &own.client_addr),
            forward: true,
            snapshot_log_bytes: Some(config.snapshot_log_bytes),
            hold_level: config.hold_level,
            capacity: Some(Meter::new(config, None).measure()),
            log_hook: schedule.archive.clone().map(|queue| queue as _),
            verify_every: config.verify_every,
            objection_to_bootstrap: objection,
            ..KvOptions::default()
        };
        let disk = DiskOptions {
            cluster_id: Some(persister.cluster_id()),
            segment_bytes: config.segment_bytes,
            ..DiskOptions::new(own.id)
        };

        let persister = Box::new(persister);
        let placement = config.placement.clone();
        let node = ShardedNode::open(cluster, persister, options, &config.dir, disk, placement);
        Ok(Self(Arc::new(node.map_err(StartError::from)?)))
    }
}

/// Returns the reason why this empty node must not bootstrap a cluster, if it otherwise would. A node with a member
/// list has already made this check, before it got its id.
fn objection(
    config: &Config,
    own: &FixedMembers,
    persister: &DiskPersister,
    may_bootstrap: bool,
) -> Option<String> {
    let is_founder = persister.is_blank() && own.join.is_none() && !config.has_listed_members();
    let checked = is_founder.then(|| objection_to_bootstrap(config.for_backups()))?;
    let unchecked = UncheckedBootstrap::new(&config.dir);
    match &checked {
        Err(error) if may_bootstrap => unchecked.record(&error.to_string()),
        _ => unchecked.clear(),
    }
    let why = checked.ok()??;
    log::warn!("this node is empty, and waits: {why}");
    Some(why)
}

impl Deref for Groups {
    type Target = Arc<ShardedNode>;

    fn deref(&self) -> &Arc<ShardedNode> {
        &self.0
    }
}

impl Drop for Groups {
    fn drop(&mut self) {
        self.0.kill();
    }
}
