//! The numbers of keys that `INFO` shows.

use std::array;

use oarlock_keyspace::DATABASES;
use oarlock_keyspace::key::{DEADLINES, LEASES, SCRIPTS};
use oarlock_keyspace::tree::totals::Totals;
use serde::{Deserialize, Serialize};

/// How many keys a peer has. These numbers are for display only.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyCounts {
    /// The number of keys in each database.
    pub keys: [u64; DATABASES as usize],
    /// The number of keys with an expiry in each database.
    pub expiring: [u64; DATABASES as usize],
    /// How many expired keys this process has removed.
    pub expired: u64,
    /// How many scripts are cached.
    pub scripts: u64,
    /// The number of leases on popped elements that no node has acknowledged yet. A pop of many
    /// elements counts several times.
    pub pending_leases: u64,
    /// How many elements of unconfirmed leases this process has returned to their keys.
    pub returned_elements: u64,
    /// The most bytes that the keys and values have had since this process began.
    pub data_bytes_peak: u64,
    /// How many expired fields of hashes this process has removed. The reports between nodes lack this number.
    #[serde(skip)]
    pub expired_fields: u64,
    /// How many keys this process has evicted. The reports between nodes do not include this
    /// number.
    #[serde(skip)]
    pub evicted: u64,
}

impl KeyCounts {
    #[doc(hidden)]
    pub fn set_data(&mut self, totals: &Totals) {
        self.keys = array::from_fn(|db| totals[db as u8].records);
        self.expiring = array::from_fn(|db| totals[DEADLINES + db as u8].records);
        self.scripts = totals[SCRIPTS].records;
        self.pending_leases = totals[LEASES].records;
        self.data_bytes_peak = self.data_bytes_peak.max(totals.data_bytes());
    }
}
