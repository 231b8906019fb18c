//! The members tell each other their `--tls-addr`, which the cluster's configuration does not hold.

use std::sync::Arc;

use oarlock_kvserver::KvServer;
use oarlock_kvserver::resp::FrontEnd;
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::tcp::Address;
use oarlock_rpc::{Completion, Method, ReplySlot, Service, UnknownMethod};
use serde::{Deserialize, Serialize};

pub(super) const SERVICE: &str = "Tls";

/// Asks a node for its [`TlsAddress`].
const ADDRESS: Method = Method::urgent("Tls.Address");

/// A node's second address, if it has one. A node that listens on all addresses tells only `:port`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct TlsAddress(pub(super) Option<String>);

impl Wire for TlsAddress {}

impl TlsAddress {
    pub(super) fn of(flag: Option<&str>) -> Self {
        let address = flag.and_then(|flag| flag.parse::<Address>().ok());
        Self(
            address.map(|it| {
                if it.is_unspecified() { format!(":{}", it.port()) } else { it.to_string() }
            }),
        )
    }
}

impl Service for TlsAddress {
    fn handle(&self, method: &str, _: &[u8], reply: ReplySlot) -> Result<(), UnknownMethod> {
        if method != ADDRESS.name {
            return Err(UnknownMethod(method.to_owned()));
        }
        reply.complete(codec::encode(self).ok());
        Ok(())
    }
}

/// Asks the other members of `group`, without waiting. One that does not answer keeps its address.
pub(super) fn ask_members(group: &KvServer, front: &Arc<FrontEnd>) {
    for (&member, end) in &group.replicated().raft().ends() {
        let front = Arc::clone(front);
        let note = Completion::new(move |bytes: Option<Vec<u8>>| {
            if let Some(TlsAddress(addr)) = bytes.and_then(|bytes| codec::decode(&bytes).ok()) {
                front.set_tls_addr(member, addr);
            }
        });
        end.start(ADDRESS, Vec::new(), note);
    }
}
