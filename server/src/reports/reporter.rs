//! Handles the other nodes' requests for this node's report.

use std::sync::Arc;

use oarlock_rpc::{Completion, Service, UnknownMethod};

use super::message::{self, REPORT, Sections};
use crate::health::monitor::Monitor;
use crate::tls::address::TlsAddress;
use oarlock_backup::schedule::Schedule;

/// The components of a node from which its report is built.
pub(crate) struct Reporter {
    pub(crate) monitor: Arc<Monitor>,
    pub(crate) schedule: Arc<Schedule>,
    pub(crate) tls_address: TlsAddress,
}

impl Reporter {
    /// Builds the sections from the current state.
    ///
    /// The result must not be cached for a later request. Once this node has announced that it is starting a backup,
    /// every node that asks afterwards must see the announcement. Otherwise two nodes could both start one.
    fn sections(&self) -> Sections {
        let backups = self.schedule.every.map(|_| self.schedule.schedule_state());
        Sections { tls: self.tls_address.clone(), backups, archive: self.schedule.archive_report() }
    }
}

impl Service for Reporter {
    fn handle(&self, method: &str, _: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if method != REPORT.name {
            return Err(UnknownMethod(method.to_owned()));
        }
        let sections = self.sections();
        reply.reply(message::encode(&self.monitor.own_report(), &sections));
        Ok(())
    }
}
