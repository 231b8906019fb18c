//! What the cluster's backups can restore, and from where, as `oarlock health` and the console show it.

use serde::{Deserialize, Serialize};

use oarlock_sync::display::Utc;
use oarlock_sync::display::listed;

/// The window for point-in-time recovery, and where the backups are. All times are Unix times in seconds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Restorable {
    /// The start of the window: any time after this one, up to `until`, can be restored. `None` if point-in-time
    /// recovery is not possible, and only the backups themselves can be restored.
    pub from: Option<u64>,
    pub until: Option<u64>,
    /// The backup locations of the nodes that respond.
    pub places: Vec<BackupPlace>,
}

/// A backup location: a bucket, or the directory of one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackupPlace {
    /// `None` for a bucket.
    pub node: Option<u64>,
    /// That node's address for clients.
    pub address: Option<String>,
    pub place: String,
    /// Whether it is on the same disk as the node's data.
    pub is_beside_data: bool,
    pub backups: usize,
    pub newest: Option<u64>,
    /// The groups whose log is archived there.
    pub logged_groups: Vec<u64>,
}

fn shown(seconds: u64) -> String {
    Utc::from_unix(seconds).to_string()
}

impl Restorable {
    pub fn sentence(&self) -> String {
        match (self.from.zip(self.until), self.places.iter().filter_map(|it| it.newest).max()) {
            (Some((from, until)), _) => {
                format!("Any moment after {} can be restored, up to {}.", shown(from), shown(until))
            }
            (None, Some(newest)) => format!(
                "Only the moments of the backups can be restored. The last is {}.",
                shown(newest)
            ),
            (None, None) => "There is no backup yet.".to_owned(),
        }
    }
}

impl BackupPlace {
    /// Describes the location and its contents in one line.
    pub fn line(&self) -> String {
        let machine = match (self.node, &self.address) {
            (Some(node), Some(address)) => format!(" at node {node} ({address})"),
            (Some(node), None) => format!(" at node {node}"),
            (None, _) => String::new(),
        };
        let disk = if self.is_beside_data { ", on the disk of its data" } else { "" };
        let backups = match (self.backups, self.newest) {
            (1, Some(newest)) => format!("a backup of {}", shown(newest)),
            (count, Some(newest)) => format!("{count} backups up to {}", shown(newest)),
            (_, None) => "no backup".to_owned(),
        };
        let log = match &self.logged_groups[..] {
            [] => String::new(),
            groups => format!(", and the log of {}", listed("group", groups)),
        };
        format!("{}{machine}{disk}: {backups}{log}", self.place)
    }
}
