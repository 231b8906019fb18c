//! The watchdog's thread that talks to the cluster: it takes the lock, renews it and releases it.

use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use oarlock_kvserver::{Clerk, Lock};

use super::args::Args;
use crate::cmd::shared::process::exit::{self, Failure};
use crate::cmd::shared::process::logging;
use crate::cmd::shared::servers::PATIENCE;

/// The number of renewals within one time to live.
const RENEWALS: u32 = 5;

/// The time-out of a renewal and of the release. The program cannot end during such a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// A wait for the lock needs a deadline, so an unlimited wait is a series of waits of this length.
const ONE_WAIT_MAX: Duration = Duration::from_secs(3600);

/// An event for the watchdog's main thread.
pub(super) enum Event {
    Signal(i32),
    Taken { fencing_number: u64, valid_until: Instant },
    Renewed { valid_until: Instant },
    Failed(anyhow::Error),
}

/// Takes the lock, and renews it until the sender of `release` is dropped.
pub(super) fn hold(
    args: &Args,
    events: &Sender<Event>,
    release: &Receiver<()>,
) -> anyhow::Result<()> {
    let mut clerk = args.servers.clerk()?;
    let mut lock = take(args, &mut clerk)?;
    let _ = events.send(Event::Taken {
        fencing_number: lock.fencing_number(),
        valid_until: lock.valid_until(),
    });

    while release.recv_timeout(until_renewal(args, &lock)) == Err(RecvTimeoutError::Timeout) {
        if clerk.renew_lock(&mut lock, Instant::now() + CALL_TIMEOUT) == Ok(false) {
            return Err(lost(args, "its key has expired, or a client has changed it"));
        }
        let _ = events.send(Event::Renewed { valid_until: lock.valid_until() });
    }

    if clerk.unlock(lock, Instant::now() + CALL_TIMEOUT) == Ok(false) {
        return Err(lost(args, "its key has expired, or a client has changed it"));
    }
    // If the release got no answer, the lock expires by itself.
    Ok(())
}

/// The error for a lock that was lost while the command ran.
pub(super) fn lost(args: &Args, why: &str) -> anyhow::Error {
    Failure(
        exit::LOCK_LOST,
        format!("lost the lock \"{}\": {why}; the command has ended", args.name),
    )
    .into()
}

fn until_renewal(args: &Args, lock: &Lock) -> Duration {
    let left = lock.valid_until().saturating_duration_since(Instant::now());
    left.saturating_sub(args.ttl / RENEWALS * (RENEWALS - 1))
}

/// Waits for the lock, and returns it with at least half of its time to live left. Only the first
/// attempt fails if no node answers; after that, an outage does not end the wait.
fn take(args: &Args, clerk: &mut Clerk) -> anyhow::Result<Lock> {
    let key = format!("lock:{}", args.name).into_bytes();
    let began = Instant::now();
    let left = || args.wait.map_or(Duration::MAX, |wait| wait.saturating_sub(began.elapsed()));

    let first = clerk.try_lock(&key, args.ttl, began + PATIENCE);
    let mut taken = first.map_err(|error| args.servers.explain(&error))?;
    if taken.is_none() && !left().is_zero() {
        logging::print_with_timeout(format!("oarlock: waiting for the lock \"{}\"", args.name));
    }

    loop {
        taken = match taken {
            Some(lock) if lock.valid_until() > Instant::now() + args.ttl / 2 => return Ok(lock),
            Some(mut lock) => {
                let renewed = clerk.renew_lock(&mut lock, Instant::now() + PATIENCE);
                (renewed == Ok(true)).then_some(lock)
            }
            None if left().is_zero() => {
                let message =
                    format!("the lock \"{}\" is taken; the command was not run", args.name);
                return Err(Failure(exit::LOCK_TAKEN, message).into());
            }
            None => {
                let deadline = Instant::now() + left().min(ONE_WAIT_MAX);
                clerk.lock_until(&key, args.ttl, deadline).unwrap_or(None)
            }
        };
    }
}
