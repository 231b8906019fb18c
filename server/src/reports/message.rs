//! The report that a node sends to the other nodes, and the RPC method that requests it.
//!
//! A report is one JSON object, so that a later version can add fields. It contains the fields of the health module's
//! [`NodeReport`], plus a field `sections` with all other data: the TLS address, and the state of backups and
//! archiving.

use oarlock_rpc::Method;
use serde::{Deserialize, Serialize};

use crate::health::view::NodeReport;
use crate::tls::address::TlsAddress;
use oarlock_backup::archive::gaps::ArchiveReport;
use oarlock_backup::schedule::turn::ScheduleState;

/// Asks a node for its report.
pub(crate) const REPORT: Method = Method::urgent("Node.Report");

/// The parts of a report other than the health data.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Sections {
    pub(super) tls: TlsAddress,
    /// `None` if the node makes no backups.
    pub(super) backups: Option<ScheduleState>,
    pub(super) archive: ArchiveReport,
}

/// Encodes a report.
pub(super) fn encode(health: &NodeReport, sections: &Sections) -> Vec<u8> {
    #[derive(Serialize)]
    struct Report<'a> {
        #[serde(flatten)]
        health: &'a NodeReport,
        sections: &'a Sections,
    }

    serde_json::to_vec(&Report { health, sections })
        .expect("all keys of a report are texts or numbers")
}

/// Decodes the health data of a `report`.
pub(super) fn health_of(report: &[u8]) -> Option<NodeReport> {
    serde_json::from_slice(report).ok()
}

/// The sections of a `report`, if it has them in a form that this version can read.
pub(super) fn sections_of(report: &[u8]) -> Option<Sections> {
    #[derive(Deserialize)]
    struct Report {
        sections: Sections,
    }

    serde_json::from_slice(report).ok().map(|Report { sections }| sections)
}
