//! A lock with a fencing number: a key that expires, whose value names its holder.
//!
//! The key never expires early, so the holder counts the time to live from the moment before it sent the request. The fencing
//! number is the index of the log entry that took the lock.

use std::time::{Duration, Instant};

use oarlock_keyspace::{Answer, Bytes, Condition, Expiry, Op};

use crate::error::ClerkError;
use crate::service::clerk::{Clerk, pause_until};
use crate::sessions::table::ClientId;

/// The store sends no notifications, so a waiting clerk reads the key again after this time.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// The holder's clock may be slower than the leader's by one part in so many.
const DRIFT_PARTS: u32 = 100;

/// A longer time to live is cut to a hundred years.
const TIME_TO_LIVE_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// A lock that a [`Clerk`] has taken. It ends with [`Clerk::unlock`], or when it is not renewed within its time to live.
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
    holder: Bytes,
    time_to_live: Duration,
    fencing_number: u64,
    valid_until: Instant,
}

impl Lock {
    /// A number greater than that of each earlier holder. A resource that refuses numbers below the greatest it has seen
    /// is safe from a holder that was paused beyond its time.
    pub fn fencing_number(&self) -> u64 {
        self.fencing_number
    }

    /// Until this time no other clerk gets the lock, unless a client deletes its key. After a slow request it may be past.
    pub fn valid_until(&self) -> Instant {
        self.valid_until
    }

    fn expiry(&self) -> Expiry {
        Expiry::AfterMillis(self.time_to_live.as_nanos().div_ceil(1_000_000).max(1) as u64)
    }

    fn count_from(&mut self, sent: Instant) {
        self.valid_until = sent + self.time_to_live / DRIFT_PARTS * (DRIFT_PARTS - 1);
    }
}

impl Clerk {
    /// Takes the lock `key` for `time_to_live`; `None` if the key exists. Tries to reach the store until `deadline`.
    ///
    /// After [`ClerkError::UnknownResult`] the lock may be taken, and then expires without a holder.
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

    /// [`try_lock`](Self::try_lock), which waits for the lock until `deadline`. Waiting clerks get it in no particular order.
    pub fn lock_until(
        &mut self,
        key: &[u8],
        time_to_live: Duration,
        deadline: Instant,
    ) -> Result<Option<Lock>, ClerkError> {
        let mut lock = self.try_lock(key, time_to_live, deadline)?;
        while lock.is_none() && Instant::now() < deadline {
            pause_until(deadline.min(Instant::now() + LOOK_AGAIN));
            // A read costs no entry of the log.
            if self.one(Op::Exists { keys: vec![key.into()] }, Some(deadline))
                == Ok(Answer::Integer(0))
            {
                lock = self.try_lock(key, time_to_live, deadline)?;
            }
        }
        Ok(lock)
    }

    /// Begins the lock's time to live anew; false if the lock is lost. Tries until `deadline`.
    pub fn renew_lock(&mut self, lock: &mut Lock, deadline: Instant) -> Result<bool, ClerkError> {
        let (sent, condition) = (Instant::now(), Condition::Equals(lock.holder.clone()));
        let renew = Op::Expire { key: lock.key.clone(), condition, expiry: lock.expiry() };
        let is_held = self.one(renew, Some(deadline))? == Answer::Integer(1);
        if is_held {
            lock.count_from(sent);
        } else {
            lock.valid_until = lock.valid_until.min(sent);
        }
        Ok(is_held)
    }

    /// Releases the lock; false if it was lost before. Tries until `deadline`.
    pub fn unlock(&mut self, lock: Lock, deadline: Instant) -> Result<bool, ClerkError> {
        let release = Op::DelIf { key: lock.key, condition: Condition::Equals(lock.holder) };
        Ok(self.one(release, Some(deadline))? == Answer::Integer(1))
    }
}
