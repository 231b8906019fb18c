//! Commands from a thread of a node's own process.

use std::time::Duration;

use oarlock_front_end::command::{Error, Value};
use oarlock_front_end::resp::Store;

use crate::service::client::LocalClient;

impl LocalClient {
    /// Executes a Redis data command, such as `GET` or `HSET`, and returns its reply: see [`command`](crate::command).
    /// Fails if no result arrives within `KvOptions::request_timeout`.
    ///
    /// This client belongs to one group. With several groups, use the [`Store`] of the whole node.
    pub fn command(
        &self,
        words: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Value, Error> {
        <dyn Store>::command(self, words)
    }

    /// Takes the first element of the list at `key`, as `BLPOP` does. Returns `None` if there is none
    /// within `timeout`. [`command`](crate::command#what-is-promised) says what is promised.
    pub fn pop(&self, key: impl AsRef<[u8]>, timeout: Duration) -> Result<Option<Vec<u8>>, Error> {
        <dyn Store>::pop(self, key, timeout)
    }
}
