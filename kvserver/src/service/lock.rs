//! A distributed lock with a fencing number.
//!
//! The lock is a key that expires, and its value identifies the holder. The fencing number is the
//! index of the log entry that took the lock.
//!
//! The store never expires a key before its time to live has passed. So the holder can rely on the lock for that long,
//! if it measures from just before it sent its request.

use std::time::{Duration, Instant};

use oarlock_front_end::ClerkError;
use oarlock_keyspace::{Answer, Bytes, Condition, Expiry, Op};
use oarlock_sessions::table::ClientId;

use crate::service::clerk::{Clerk, pause_until};

/// How often a waiting clerk reads the key. The store sends no notification when a lock is freed.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// `valid_until` is shortened by this percentage of the time to live, in case the holder's clock runs slower than the
/// leader's.
const CLOCK_DRIFT_PERCENT: u32 = 1;

const NANOS_PER_MILLI: u128 = 1_000_000;

/// A longer time to live is cut to a hundred years.
const TIME_TO_LIVE_MAX: Duration = Duration::from_hours(100 * 365 * 24);

/// A lock that a [`Clerk`] has taken. It ends with [`Clerk::unlock`], or when its time to live
/// passes without a renewal.
///
/// ```no_run
/// # use std::time::{Duration, Instant};
/// # fn write_part(_part: u32, _fencing_number: u64) {}
/// # fn backup(clerk: &mut oarlock_kvserver::Clerk) -> Result<(), oarlock_kvserver::ClerkError> {
/// let soon = || Instant::now() + Duration::from_secs(5);
/// if let Some(mut lock) = clerk.lock_until(b"lock:backup", Duration::from_secs(30), soon())? {
///     write_part(1, lock.fencing_number());
///     if clerk.renew_lock(&mut lock, soon())? {
///         write_part(2, lock.fencing_number());
///     }
///     clerk.unlock(lock, soon())?;
/// }
/// # Ok(()) }
/// ```
#[derive(Debug)]
#[must_use = "a lock that is dropped stays taken until its time to live has passed"]
pub struct Lock {
    key: Bytes,
    /// The key's value, which is unique to this acquisition.
    holder: Bytes,
    time_to_live: Duration,
    fencing_number: u64,
    valid_until: Instant,
}

impl Lock {
    /// The fencing token, which is greater than the token of every earlier holder of this lock. Pass it to the resource
    /// that the lock protects, and let that resource reject tokens below the greatest one it has seen. The resource is
    /// then safe from a holder that was paused until its lock expired.
    pub fn fencing_number(&self) -> u64 {
        self.fencing_number
    }

    /// The time until which no other clerk can get the lock, unless some client deletes the lock's key. If the request
    /// that took or renewed the lock was slow, this time may already have passed.
    ///
    /// On Linux an [`Instant`] stands still while the machine is suspended. After a suspend, renew
    /// the lock before relying on it.
    pub fn valid_until(&self) -> Instant {
        self.valid_until
    }

    /// The time to live, rounded up to whole milliseconds.
    fn expiry(&self) -> Expiry {
        let millis = self.time_to_live.as_nanos().div_ceil(NANOS_PER_MILLI);
        Expiry::AfterMillis(millis.max(1) as u64)
    }

    /// Restarts the validity, after a successful request that was `sent` at this time.
    fn count_from(&mut self, sent: Instant) {
        self.valid_until = sent + self.time_to_live / 100 * (100 - CLOCK_DRIFT_PERCENT);
    }
}

impl Clerk {
    /// Takes the lock `key` for `time_to_live`, or returns `None` if the key exists. Tries to reach
    /// the store until `deadline`.
    ///
    /// After [`ClerkError::UnknownResult`], the key may have been set even though the caller gets no `Lock`. No client
    /// can then unlock it, and it stays locked until it expires.
    pub fn try_lock(
        &mut self,
        key: &[u8],
        time_to_live: Duration,
        deadline: Instant,
    ) -> Result<Option<Lock>, ClerkError> {
        let sent = Instant::now();
        let holder = format!("pid {} {:x}", std::process::id(), ClientId::random(0).nonce);
        let mut lock = Lock {
            key: key.into(),
            holder: holder.as_str().into(),
            time_to_live: time_to_live.min(TIME_TO_LIVE_MAX),
            fencing_number: 0,
            valid_until: sent,
        };

        let take = Op::SetExpiring {
            key: lock.key.clone(),
            value: lock.holder.clone(),
            condition: Condition::Absent,
            get: false,
            expiry: lock.expiry(),
        };
        match *self.execute_until(vec![take, Op::Index], deadline)? {
            [Answer::Ok, Answer::Integer(index)] => {
                lock.fencing_number = index.unsigned_abs();
                lock.count_from(sent);
                Ok(Some(lock))
            }
            [Answer::Error(error), _] => Err(error.into()),
            _ => Ok(None),
        }
    }

    /// Like [`try_lock`](Self::try_lock), but waits until `deadline` for the lock to become free.
    /// Waiting clerks get the lock in no particular order.
    pub fn lock_until(
        &mut self,
        key: &[u8],
        time_to_live: Duration,
        deadline: Instant,
    ) -> Result<Option<Lock>, ClerkError> {
        let mut lock = self.try_lock(key, time_to_live, deadline)?;
        while lock.is_none() && Instant::now() < deadline {
            pause_until(deadline.min(Instant::now() + POLL_INTERVAL));

            // Poll with a read, which costs no log entry.
            let exists = self.execute_one(Op::Exists { keys: vec![key.into()] }, Some(deadline));
            if exists == Ok(Answer::Integer(0)) {
                lock = self.try_lock(key, time_to_live, deadline)?;
            }
        }
        Ok(lock)
    }

    /// Restarts the lock's time to live. Returns false if the lock has been lost. Retries until
    /// `deadline`.
    pub fn renew_lock(&mut self, lock: &mut Lock, deadline: Instant) -> Result<bool, ClerkError> {
        let sent = Instant::now();
        let condition = Condition::Equals(lock.holder.clone());
        let renew = Op::Expire { key: lock.key.clone(), condition, expiry: lock.expiry() };

        let is_held = self.execute_one(renew, Some(deadline))? == Answer::Integer(1);
        if is_held {
            lock.count_from(sent);
        } else {
            lock.valid_until = lock.valid_until.min(sent);
        }
        Ok(is_held)
    }

    /// Releases the lock. Returns false if it had already been lost. Retries until `deadline`.
    pub fn unlock(&mut self, lock: Lock, deadline: Instant) -> Result<bool, ClerkError> {
        let release = Op::DelIf { key: lock.key, condition: Condition::Equals(lock.holder) };
        Ok(self.execute_one(release, Some(deadline))? == Answer::Integer(1))
    }
}
