//! Parses the addresses in flags.

use oarlock_rpc::tcp::{Address, NotAnAddress, parse_lone_host};

use crate::output::remark;

/// Parses and normalises a `host:port`.
pub fn check_address(text: &str) -> Result<String, String> {
    parse_address(text).map(|address| address.to_string())
}

fn parse_address(text: &str) -> Result<Address, String> {
    Address::parse_or_expand(text, |warning| remark(format_args!("warning: {warning}")))
        .map_err(|error| error.to_string())
}

/// Parses a host without a port.
pub fn check_host(text: &str) -> Result<String, NotAnAddress> {
    parse_lone_host(text)
}

/// Parses a `host:port` that other machines can connect to, so neither a wildcard host nor port 0.
pub fn address_for_others(text: &str) -> Result<String, String> {
    let address = parse_address(text)?;
    address.check_for_others().map_err(|error| error.to_string())?;
    Ok(address.to_string())
}
