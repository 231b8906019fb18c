//! The kinds of call, and a server's handlers for them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::codec::{decode, encode};
use crate::rt::recorder::Message;

/// The arguments of one kind of call.
///
/// ```
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct Ping {
///     from: usize,
/// }
///
/// impl oarlock_lab::Rpc for Ping {
///     const NAME: &'static str = "Ping";
///     type Reply = bool;
/// }
/// ```
pub trait Rpc: Serialize + DeserializeOwned + 'static {
    /// The name by which a server finds the handler. It is also shown on the page of a run.
    const NAME: &'static str;
    /// What the handler returns.
    type Reply: Serialize + DeserializeOwned + 'static;
}

type Handler = Box<dyn Fn(&[u8]) -> Message + Send + Sync>;

/// The handlers of one server.
#[derive(Default)]
pub struct Handlers(BTreeMap<&'static str, Handler>);

impl Handlers {
    /// Registers `handler` for the calls whose arguments have the type `A`, for example
    /// `handlers.add(self, Self::request_vote)`.
    ///
    /// Each request has a thread of its own, so a handler may wait.
    #[track_caller]
    pub fn add<S, A>(&mut self, server: &S, handler: fn(&S, A) -> A::Reply)
    where
        S: Clone + Send + Sync + 'static,
        A: Rpc,
    {
        let server = server.clone();
        let handler = move |args: &[u8]| message_of(&handler(&server, decode(args)));
        let earlier = self.0.insert(A::NAME, Box::new(handler));
        assert!(earlier.is_none(), "two handlers for {:?}: each `Rpc` needs its own NAME", A::NAME);
    }

    pub(super) fn handle(&self, method: &str, args: &[u8]) -> Message {
        let Some(handler) = self.0.get(method) else {
            panic!("the server has no handler for {method:?}: add one in its `serve`");
        };
        handler(args)
    }
}

pub(super) fn message_of<T: Serialize + DeserializeOwned>(value: &T) -> Message {
    let to_json = |bytes: &[u8]| serde_json::to_value(decode::<T>(bytes)).unwrap_or(Value::Null);
    Message { bytes: Arc::new(encode(value)), to_json }
}
