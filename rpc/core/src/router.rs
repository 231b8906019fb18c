//! Dispatches calls to several services, by the part of the method's name before the dot.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::{Completion, MemoryMeter, Service, UnknownMethod};

/// A set of services that one listener, or one server of the labs, offers.
#[derive(Clone, Default)]
pub struct Router {
    services: BTreeMap<&'static str, Arc<dyn Service>>,
}

impl Router {
    /// A router with no services.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds `service`, to answer every method named `<name>.…`.
    #[must_use]
    pub fn with(mut self, name: &'static str, service: Arc<dyn Service>) -> Self {
        let previous = self.services.insert(name, service);
        assert!(previous.is_none(), "service {name} is registered twice");
        self
    }

    fn service_of(&self, method: &str) -> Result<&dyn Service, UnknownMethod> {
        let service = method.split_once('.').and_then(|(name, _)| self.services.get(name));
        service.map(|service| &**service).ok_or_else(|| UnknownMethod(method.to_owned()))
    }
}

impl Service for Router {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        self.service_of(method)?.handle(method, args, reply)
    }

    fn handle_owned(
        &self,
        method: &str,
        args: Vec<u8>,
        reply: Completion,
    ) -> Result<(), UnknownMethod> {
        self.service_of(method)?.handle_owned(method, args, reply)
    }

    fn hung_up(&self, peer: u64) {
        self.services.values().for_each(|service| service.hung_up(peer));
    }

    fn on_transfer_from(&self, peer: u64, sent_at: Duration) {
        self.services.values().for_each(|service| service.on_transfer_from(peer, sent_at));
    }

    fn peer_reply_meter(&self) -> Option<MemoryMeter> {
        self.services.values().find_map(|service| service.peer_reply_meter())
    }

    fn is_prompt(&self) -> bool {
        self.services.values().all(|service| service.is_prompt())
    }
}

#[cfg(all(test, not(feature = "interleavings")))]
mod tests {
    use super::*;
    use crate::Call;

    /// A service that replies whether its arguments were borrowed or owned.
    struct Tells;

    impl Service for Tells {
        fn handle(&self, _: &str, _: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
            reply.reply(b"lent".to_vec());
            Ok(())
        }

        fn handle_owned(
            &self,
            _: &str,
            _: Vec<u8>,
            reply: Completion,
        ) -> Result<(), UnknownMethod> {
            reply.reply(b"given".to_vec());
            Ok(())
        }
    }

    /// The reply of `Tells` to a call through a router.
    fn outcome(
        call: impl FnOnce(&Router, Completion) -> Result<(), UnknownMethod>,
    ) -> Result<Option<Vec<u8>>, UnknownMethod> {
        let router = Router::new().with("Tells", Arc::new(Tells));
        let (waits, done) = Call::pair();
        call(&router, Completion::new(move |answer| done.complete(answer)))?;
        Ok(waits.wait())
    }

    #[test]
    fn arguments_reach_the_service_as_they_came() {
        let lent = outcome(|router, slot| router.handle("Tells.Us", b"x", slot));
        let given = outcome(|router, slot| router.handle_owned("Tells.Us", b"x".to_vec(), slot));
        assert_eq!([lent, given], [b"lent".to_vec(), b"given".to_vec()].map(|told| Ok(Some(told))));
    }

    #[test]
    fn a_method_of_an_unknown_service_is_refused() {
        let lent = outcome(|router, slot| router.handle("Other.Us", b"x", slot));
        let given = outcome(|router, slot| router.handle_owned("Other.Us", b"x".to_vec(), slot));
        assert_eq!([lent, given], [(); 2].map(|()| Err(UnknownMethod("Other.Us".to_owned()))));
    }
}
