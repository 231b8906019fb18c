//! Channels with any number of senders and one receiver, like those of `std::sync::mpsc`.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::sync::mpsc::{RecvError, RecvTimeoutError, SendError, TryRecvError};
use std::time::Duration;

use super::current::Current;
use super::monitor::Monitor;
use super::task::Wait;
use super::time::now;

struct Queue<T> {
    /// The values that have been sent but not yet received, each with its serial number. The queue
    /// may be longer than the channel's capacity: a sender adds its value first, and then blocks
    /// until the value is within the capacity or has been received.
    values: VecDeque<(u64, T)>,
    sent: u64,
    received: u64,
    capacity: u64,
    senders: usize,
    has_receiver: bool,
}

/// The sending side of a channel. It can be cloned.
pub struct Sender<T>(Arc<Monitor<Queue<T>>>);

/// The receiving side of a channel. A `for` loop over it ends when all senders are gone.
pub struct Receiver<T>(Arc<Monitor<Queue<T>>>);

/// A channel whose senders never wait.
pub fn channel<T>() -> (Sender<T>, Receiver<T>) {
    sync_channel(usize::MAX)
}

/// A channel that holds `capacity` values. With 0, a sender waits until its value is received.
pub fn sync_channel<T>(capacity: usize) -> (Sender<T>, Receiver<T>) {
    let queue = Arc::new(Monitor::new(Queue {
        values: VecDeque::new(),
        sent: 0,
        received: 0,
        capacity: capacity as u64,
        senders: 1,
        has_receiver: true,
    }));
    (Sender(Arc::clone(&queue)), Receiver(queue))
}

impl<T> Sender<T> {
    /// Sends `value`, and waits while the channel is full. Fails if the receiver is gone.
    #[track_caller]
    pub fn send(&self, value: T) -> Result<(), SendError<T>> {
        let wait = Wait::new("sends on a full channel");
        self.0.step(wait.at).preempt();
        let serial = self.0.change(|queue| {
            if !queue.has_receiver {
                return Err(SendError(value));
            }
            queue.sent += 1;
            queue.values.push_back((queue.sent, value));
            Ok(queue.sent)
        })?;

        self.0.wait(wait, |queue| {
            if serial <= queue.received.saturating_add(queue.capacity) {
                return Some(Ok(()));
            }
            if queue.has_receiver {
                return None;
            }
            let position = queue.values.iter().position(|(other, _)| *other == serial)?;
            queue.values.remove(position).map(|(_, value)| Err(SendError(value)))
        })
    }
}

impl<T> Receiver<T> {
    /// Waits for a value. Fails if the channel is empty and all senders are gone.
    #[track_caller]
    pub fn recv(&self) -> Result<T, RecvError> {
        self.receive(None).map_err(|_| RecvError)
    }

    /// Waits for a value, for at most `timeout`.
    #[track_caller]
    pub fn recv_timeout(&self, timeout: Duration) -> Result<T, RecvTimeoutError> {
        self.receive(Some((now() + timeout).since_start()))
    }

    /// Takes a value if there is one.
    #[track_caller]
    pub fn try_recv(&self) -> Result<T, TryRecvError> {
        self.receive(Some(Duration::ZERO)).map_err(|error| match error {
            RecvTimeoutError::Timeout => TryRecvError::Empty,
            RecvTimeoutError::Disconnected => TryRecvError::Disconnected,
        })
    }

    /// The values as they arrive, until all senders are gone.
    pub fn iter(&self) -> impl Iterator<Item = T> {
        std::iter::from_fn(|| self.recv().ok())
    }

    #[track_caller]
    fn receive(&self, deadline: Option<Duration>) -> Result<T, RecvTimeoutError> {
        let take = |queue: &mut Queue<T>| match queue.values.pop_front() {
            Some((serial, value)) => {
                queue.received = serial;
                Some(Ok(value))
            }
            None => (queue.senders == 0).then_some(Err(RecvTimeoutError::Disconnected)),
        };
        if deadline != Some(Duration::ZERO) {
            Current::get().end_round();
        }
        let taken = self.0.wait_until(Wait::new("receives from an empty channel"), deadline, take);
        let value = taken.unwrap_or(Err(RecvTimeoutError::Timeout))?;
        // Wake the senders that wait for free capacity.
        self.0.change(|_| ());
        Ok(value)
    }
}

impl<T> Iterator for Receiver<T> {
    type Item = T;

    #[track_caller]
    fn next(&mut self) -> Option<T> {
        self.recv().ok()
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.peek(|queue| queue.senders += 1);
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.0.change(|queue| queue.senders -= 1);
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        // The values are dropped without the monitor's lock, because a value may contain a
        // `Sender`, whose destructor takes that lock.
        let _unread: Vec<_> = self.0.change(|queue| {
            queue.has_receiver = false;
            let accepted = queue.capacity.min(queue.values.len() as u64);
            queue.values.drain(..accepted as usize).collect()
        });
    }
}

impl<T> fmt::Debug for Sender<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sender")
    }
}

impl<T> fmt::Debug for Receiver<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Receiver")
    }
}
