//! Parses the addresses in flags.

use oarlock_rpc::tcp::{Address, NotAnAddress, parse_lone_host};

use crate::output::remark;

/// Parses and normalises a `host:port`.
pub fn check_address(text: &str) -> Result<String, String> {
    let address = Address::parse_or_expand(text, warn).map_err(|error| error.to_string())?;
    Ok(address.to_string())
}

/// Prints the warning of a parser of flags.
pub fn warn(warning: String) {
    remark(format_args!("warning: {warning}"));
}

/// Parses a host without a port.
pub fn check_host(text: &str) -> Result<String, NotAnAddress> {
    parse_lone_host(text)
}
