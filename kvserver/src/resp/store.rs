//! Implements the front end's `Store` trait for a single group.

use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use oarlock_front_end::resp::{BatchRequest, CaughtUp, Done, Store};
use oarlock_front_end::{BatchDone, BatchResult, KeyCounts, LevelReport, Listeners, NodeStatus};
use oarlock_keyspace::{Answers, Level, Op, Settings, SizeLimits};
use oarlock_sync::threads::ThreadSupervisor;

use crate::service::client::LocalClient;
use crate::service::freshness::Freshness;
use crate::service::request::{Action, ServiceRequest};

impl Store for LocalClient {
    fn execute_with(&self, ops: Vec<Op>, done: Done) {
        LocalClient::execute_with(self, ops, done);
    }

    fn thread_supervisor(&self) -> Option<ThreadSupervisor> {
        Some(self.node.replicated.raft().thread_supervisor().clone())
    }

    fn execute_batch(&self, request: BatchRequest, done: BatchDone) {
        let BatchRequest { ops, batch, callers, admitted_at } = request;
        let mut request = ServiceRequest::new(Action::Execute(ops), Some(batch));
        request.admitted_at = admitted_at;
        self.submit(request.on_behalf_of(callers), |result| {
            done(BatchResult::Whole(result.map(Answers::from)));
        });
    }

    fn may_lag(&self) -> bool {
        true
    }

    fn is_keeping_up(&self) -> bool {
        self.node.freshness.get() != Freshness::Stalled
    }

    fn is_current(&self) -> bool {
        self.node.freshness.get().is_current()
    }

    fn last_pause_end(&self, now: Instant) -> Option<Instant> {
        self.node.pauses.last_end(now)
    }

    fn settings(&self) -> Settings {
        LocalClient::settings(self)
    }

    fn slow_log_threshold(&self) -> Option<Duration> {
        self.node.limits.settings.slow_log_threshold()
    }

    fn is_reserve_user(&self, name: &str) -> bool {
        self.node.limits.settings.is_reserve_user(name)
    }

    fn settings_changes(&self) -> u64 {
        LocalClient::settings_changes(self)
    }

    fn size_limits(&self) -> SizeLimits {
        self.node.limits.size_limits()
    }

    fn is_working_long(&self) -> bool {
        self.node.workload.long_work.are_recent()
    }

    fn back_pressure_until(&self, _: u16, writer: (u64, Waker)) -> Option<Instant> {
        LocalClient::back_pressure_until(self, Some(writer))
    }

    fn status(&self) -> NodeStatus {
        LocalClient::status(self)
    }

    fn key_counts(&self) -> KeyCounts {
        LocalClient::key_counts(self)
    }

    fn level_report(&self) -> Option<LevelReport> {
        Some(LocalClient::level_report(self))
    }

    fn check_level(&self, needed: Level) -> Result<(), String> {
        LocalClient::check_level(self, needed)
    }

    fn listeners(&self) -> Option<Arc<Listeners>> {
        Some(Arc::clone(&self.node.listeners))
    }

    fn catch_up(&self, done: CaughtUp) {
        LocalClient::catch_up(self, done);
    }

    fn catch_up_with(&self, _: &[u16], done: CaughtUp) {
        self.read_feed(Box::new(|entry| done(entry.map(drop))));
    }
}
