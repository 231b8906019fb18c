//! Reclaims the disk space of keys that have migrated to other groups.
//!
//! Deleted keys occupy disk space until the next snapshot, and snapshots are normally triggered by writes. A group that
//! has given away its slots may receive no more writes, so the supervisor requests the snapshot explicitly.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::config::GroupId;
use crate::node::local_groups::LocalGroups;
use crate::node::view::View;

/// A snapshot is requested only if the data has shrunk by at least this many bytes, and by at least a third.
const FREED_BYTES_MIN: u64 = 4 << 20;

/// The delay between the first snapshot that this module requests for a replica and a second one. The second is taken
/// only if the log has grown meanwhile.
///
/// The first snapshot alone may not free the space. If the log has entries after the new snapshot, the storage also
/// keeps the previous snapshot, which still contains the deleted keys.
const SECOND_AFTER: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Reclaimer {
    /// The peak data size of each replica during slot migrations, since its space was last reclaimed.
    most_bytes: BTreeMap<GroupId, u64>,
    /// When each replica takes its second snapshot.
    seconds: Vec<(Instant, GroupId)>,
}

impl Reclaimer {
    pub(super) fn look(&mut self, groups: &LocalGroups, view: &View) {
        let now = Instant::now();
        let mut due: Vec<GroupId> =
            self.seconds.extract_if(.., |(at, _)| *at <= now).map(|(_, group)| group).collect();

        self.most_bytes.retain(|group, _| !view.controller.has_left(*group));
        for group in view.groups() {
            let Some(bytes) = groups.server(group).map(|it| it.status().data_bytes) else {
                continue;
            };
            if view.is_moving() {
                let most = self.most_bytes.entry(group).or_default();
                *most = bytes.max(*most);
            } else if let Some(&most) = self.most_bytes.get(&group)
                && most.saturating_sub(bytes) >= FREED_BYTES_MIN.max(most / 3)
            {
                self.most_bytes.remove(&group);
                self.seconds.push((now + SECOND_AFTER, group));
                due.push(group);
            }
        }

        // The snapshots are written in the background.
        for server in due.into_iter().filter_map(|group| groups.server(group)) {
            _ = server.replicated().take_snapshot(Duration::ZERO);
        }
    }
}
