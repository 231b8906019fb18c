//! The `--addr` flag of the subcommands that take the addresses of several nodes.

use std::sync::Arc;

use oarlock_rpc::End;
use oarlock_rpc::tcp::TcpEnd;

use crate::access::{ADDR_VARIABLE, Access, Connector};
use crate::address::check_address;

#[derive(Clone, clap::Args)]
pub struct Servers {
    /// The client addresses of some nodes. Not all nodes need to be listed.
    #[arg(
        long,
        env = ADDR_VARIABLE,
        value_delimiter = ',',
        value_parser = check_address,
        default_value = "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003"
    )]
    addr: Vec<String>,
    #[command(flatten)]
    pub access: Access,
}

impl Servers {
    pub fn addrs(&self) -> &[String] {
        &self.addr
    }

    /// Begins to connect to each address.
    pub fn ends(&self, connector: &Connector) -> std::io::Result<Vec<Arc<dyn End>>> {
        let ends = self.addr.iter().map(|address| {
            Ok(Arc::new(TcpEnd::connect(connector.end_options(address))?) as Arc<dyn End>)
        });
        ends.collect()
    }
}
