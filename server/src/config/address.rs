//! Parses and normalises the addresses in a configuration.
//!
//! A short form such as `127.1` is accepted with a warning. The `oarlock` program uses some of these functions to parse
//! its flags, before it has set up logging. Those functions therefore take a callback for the warning, instead of
//! logging it.

use std::net::Ipv6Addr;

use oarlock_rpc::tcp::Address;

/// The default port for an entry in a member list.
pub(crate) const PEER_PORT: u16 = 7101;

pub(super) fn log_warning(warning: String) {
    log::warn!("{warning}");
}

/// Normalises the `host:port` in `field`, if there is one.
pub(crate) fn normalise(field: &str, address: Option<&mut String>) -> Result<(), String> {
    if let Some(address) = address {
        let parsed = Address::parse_or_expand(address, log_warning);
        *address = parsed.map_err(|why| format!("{field}: {why}"))?.to_string();
    }
    Ok(())
}

/// Parses a `host:port` that other machines can connect to, so neither a wildcard host nor port 0.
pub(crate) fn address_for_others(text: &str) -> Result<String, String> {
    parse_for_others(text, log_warning)
}

/// The form in which a node advertises a listening address: `host:port`, or `:port` for a wildcard host.
pub(crate) fn address_or_port(text: &str) -> Option<String> {
    let address: Address = text.parse().ok()?;
    Some(if address.is_unspecified() {
        format!(":{}", address.port())
    } else {
        address.to_string()
    })
}

pub(super) fn parse_for_others(text: &str, warn: fn(String)) -> Result<String, String> {
    let address = Address::parse_or_expand(text, warn).map_err(|error| error.to_string())?;
    address.check_for_others().map_err(|error| error.to_string())?;
    Ok(address.to_string())
}

/// Returns the entries in the `text` of a member list file, each paired with its line number.
pub fn list_entries_in(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.lines()).flat_map(|(number, line)| {
        let line = line.split('#').next().unwrap_or_default();
        let words = line.split(|c: char| c == ',' || c.is_whitespace());
        words.filter(|word| !word.is_empty()).map(move |word| (number, word))
    })
}

/// Parses `HOST` or `HOST:PORT` in a list of members.
pub fn parse_list_entry(text: &str, warn: fn(String)) -> Result<String, String> {
    let text = text.trim();
    if text.contains('=') || (text.contains('/') && !text.contains("://")) {
        return Err(format!("{text:?}: write only HOST or HOST:PORT, with the port for peers"));
    }

    if let Ok(ip) = text.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        parse_for_others(&format!("[{ip}]:{PEER_PORT}"), warn)
    } else if text.contains(':') {
        parse_for_others(text, warn)
    } else {
        parse_for_others(&format!("{text}:{PEER_PORT}"), warn)
    }
}
