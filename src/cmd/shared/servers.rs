//! The `--addr` flag of the subcommands that reach the store through a clerk.

use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_kvserver::{Clerk, ClerkError, OpError};
use oarlock_rpc::End;
use oarlock_rpc::tcp::{EndOptions, TcpEnd};

use super::member::check_address;
use super::process::exit::{NoAnswer, UnknownResult};

/// How long a command keeps trying to reach the cluster.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Clone, clap::Args)]
pub(crate) struct Servers {
    /// The client addresses of some nodes. Not all nodes need to be listed.
    #[arg(
        long,
        value_delimiter = ',',
        value_parser = check_address,
        default_value = "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003"
    )]
    addr: Vec<String>,
}

impl Servers {
    pub(crate) fn with_clerk<T>(
        &self,
        call: impl FnOnce(&mut Clerk, Instant) -> Result<T, ClerkError>,
    ) -> anyhow::Result<T> {
        call(&mut Clerk::new(self.ends()?), Instant::now() + PATIENCE)
            .map_err(|error| self.explain(&error))
    }

    /// Begins to connect to each address.
    pub(crate) fn ends(&self) -> std::io::Result<Vec<Arc<dyn End>>> {
        let ends = self.addr.iter().map(|address| {
            Ok(Arc::new(TcpEnd::connect(EndOptions::client(address))?) as Arc<dyn End>)
        });
        ends.collect()
    }

    /// Adds the addresses to a clerk's error, and gives the error its exit code.
    pub(crate) fn explain(&self, error: &ClerkError) -> anyhow::Error {
        let message = format!("asked {}: {error}", self.addr.join(", "));
        match error {
            ClerkError::NotExecuted => NoAnswer(message).into(),
            ClerkError::UnknownResult => UnknownResult(message).into(),
            ClerkError::Op(OpError::WrongType) => anyhow::anyhow!(
                "the key holds another type than a string; use a Redis client, whose TYPE names it"
            ),
            _ => anyhow::Error::msg(message),
        }
    }
}
