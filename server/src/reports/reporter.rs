//! Handles the other nodes' requests for this node's report, or for one of its sections.

use std::sync::Arc;

use oarlock_rpc::{ReplySlot, Service, UnknownMethod, codec};

use super::message::{self, REPORT, STANDING, Sections, TLS_ADDRESS};
use crate::backup::schedule::Schedule;
use crate::health::monitor::Monitor;
use crate::tls::address::TlsAddress;

/// The parts of a node that its report tells of.
pub(crate) struct Reporter {
    pub(crate) monitor: Arc<Monitor>,
    pub(crate) schedule: Arc<Schedule>,
    pub(crate) tls_address: TlsAddress,
}

impl Reporter {
    /// The sections of this moment. They must not be kept for a later question: a node that has announced a
    /// backup must be heard by every node that asks afterwards.
    pub(super) fn sections(&self) -> Sections {
        let backups = self.schedule.every.map(|_| self.schedule.standing());
        Sections { tls: self.tls_address.clone(), backups, archive: self.schedule.archive_report() }
    }
}

impl Service for Reporter {
    fn handle(&self, method: &str, _: &[u8], reply: ReplySlot) -> Result<(), UnknownMethod> {
        let sections = self.sections();
        if method == REPORT.name {
            reply.reply(message::encode(&self.monitor.own_report(), &sections));
        } else if method == TLS_ADDRESS.name {
            reply.complete(codec::encode(&sections.tls).ok());
        } else if method == STANDING.name {
            reply.complete(sections.backups.and_then(|standing| codec::encode(&standing).ok()));
        } else {
            return Err(UnknownMethod(method.to_owned()));
        }
        Ok(())
    }
}
