//! Contends for one lock at every node. The holder renews the lock for a while, and then releases it.

use std::thread;
use std::time::Duration;

use oarlock_cli::resp::Reply;
use oarlock_kernel::{Host, elapsed};
use parking_lot::Mutex;

use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::availability::is_healthy;
use crate::nodes::client::{Client, Outcome, TAGS};
use crate::nodes::excuse::Excuse;
use crate::nodes::world::{World, name_of};

const TIME_TO_LIVE: Duration = secs(6);

/// In a healthy cluster, a renewal must succeed if the lock has at least this much time left when the renewal is sent.
/// The product guarantees that a long-running command cannot make a renewed lock expire, provided that the lock had 3 s
/// left when that command began.
const TIME_LEFT_MIN: Duration = secs(4);

const RENEW: &str =
    "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('PEXPIRE', KEYS[1], ARGV[2]) or 0";
const RELEASE: &str =
    "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1]) or 0";

struct Lock {
    world: &'static World,
    key: String,
    /// The client that holds the lock, and the time until which the lock is certain to be valid. This is cleared when
    /// the holder begins to release the lock.
    lease: Mutex<Option<(String, Duration)>>,
}

pub(super) fn run(world: &'static World) {
    let lock =
        &Lock { world, key: format!("{}renewed", world.pick(&TAGS)), lease: Mutex::default() };
    thread::scope(|scope| {
        for &front in &world.plan.fronts {
            scope.spawn(move || lock.contend(front));
        }
    });
}

impl Lock {
    fn contend(&self, front: Host) {
        let mut client = Client::new(self.world, front);
        for attempt in (0..).take_while(|_| self.world.has_faults()) {
            let holder = format!("{}.{attempt}", name_of(front));
            let valid_until = elapsed() + TIME_TO_LIVE;
            let command = format!("SET {} {holder} NX PX {}", self.key, TIME_TO_LIVE.as_millis());
            if matches!(client.ask(&command), Outcome::Done(Reply::Status(_))) {
                self.take_lease(&holder, valid_until);
                self.hold(&mut client, &holder, valid_until);
                self.lease.lock().take_if(|(current, _)| *current == holder);
                client.ask_words(&["EVAL", RELEASE, "1", &self.key, &holder]);
            }
            self.world.pause(millis(100)..millis(600));
        }
    }

    /// Records that `holder` has the lock, and checks that no other client has it. A reply that
    /// arrives after `valid_until` proves nothing, because another client may have acquired the
    /// lock since.
    fn take_lease(&self, holder: &str, valid_until: Duration) {
        let now = elapsed();
        if now >= valid_until {
            return;
        }
        let earlier = self.lease.lock().replace((holder.to_owned(), valid_until));
        let rival = earlier.filter(|(other, until)| other != holder && *until > now);
        self.world.require_unless(
            self.world.eviction(),
            Invariant::RenewedLocksHaveOneHolder,
            rival.is_none(),
            || format!("{holder} has the lock at {now:?}, and so has {rival:?}"),
        );
    }

    fn hold(&self, client: &mut Client, holder: &str, mut valid_until: Duration) {
        let millis_to_live = TIME_TO_LIVE.as_millis().to_string();
        for _ in (0..self.world.below(15)).take_while(|_| self.world.has_faults()) {
            self.world.pause(millis(300)..millis(1500));
            let sent_at = elapsed();
            let outcome =
                client.ask_words(&["EVAL", RENEW, "1", &self.key, holder, &millis_to_live]);
            let Outcome::Done(reply) = outcome else { continue };
            if reply == Reply::Integer(0) {
                return self.check_loss(holder, sent_at, valid_until);
            }

            self.world.count(Counter::LocksRenewed);
            valid_until = sent_at + TIME_TO_LIVE;
            self.take_lease(holder, valid_until);
        }
    }

    /// Called when a renewal has found that `holder` no longer has the lock. Checks that the lock was allowed to
    /// expire, given that the renewal was sent at `sent_at` and the lock was valid until `valid_until`.
    fn check_loss(&self, holder: &str, sent_at: Duration, valid_until: Duration) {
        let now = elapsed();
        let is_early = now < valid_until;
        let was_in_time =
            sent_at + TIME_LEFT_MIN <= valid_until && is_healthy(self.world, sent_at..now);

        let slow_network =
            (!is_early && self.world.plan.may_congest_links()).then_some(Excuse::SlowNetwork);
        let excuse = self.world.eviction().or(slow_network);
        self.world.require_unless(
            excuse,
            Invariant::RenewedLocksHaveOneHolder,
            !is_early && !was_in_time,
            || {
                format!(
                    "{holder} has lost the lock of {valid_until:?}, which it renewed at {sent_at:?}"
                )
            },
        );
    }
}
