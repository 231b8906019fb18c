//! Selects the HTTP proxy for a URL from the environment, by curl's rules.
//!
//! Unlike curl, and like the AWS SDKs, it also accepts `HTTP_PROXY` in capitals.

use std::net::IpAddr;

use ureq::{Proxy, ProxyProtocol};
use url::Url;

use crate::environment::Environment;

pub(crate) fn proxy_for(url: &Url, environment: &Environment) -> Option<Proxy> {
    let names = match url.scheme() {
        "https" => ["https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"],
        _ => ["http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"],
    };
    let address = environment.get(&names)?;

    let host = url.host_str()?.trim_matches(['[', ']']);
    let exceptions = environment.get(&["no_proxy", "NO_PROXY"]).unwrap_or_default();
    if exceptions.split([',', ' ']).any(|pattern| covers(pattern, host)) {
        return None;
    }

    let is_http = |it: &Proxy| matches!(it.protocol(), ProxyProtocol::Http | ProxyProtocol::Https);
    let proxy = Proxy::new(address).ok().filter(is_http);
    if proxy.is_none() {
        // The value is not shown, because it may contain a password.
        log::warn!(
            "connecting to {host} directly, because the proxy variable is not an HTTP or HTTPS URL"
        );
    }
    proxy
}

/// Whether an entry of `no_proxy` covers `host`. A name also covers its subdomains, and an address may have a prefix
/// length. An entry may also start or end with `*`.
fn covers(pattern: &str, host: &str) -> bool {
    let pattern = pattern.to_ascii_lowercase();
    if pattern.strip_suffix('*').is_some_and(|start| host.starts_with(start))
        || pattern.strip_prefix('*').is_some_and(|end| host.ends_with(end))
    {
        return true;
    }
    if let Ok(address) = host.parse() {
        return is_in_network(address, &pattern).unwrap_or(false);
    }
    let domain = pattern.trim_start_matches('*').trim_matches('.');
    let rest = host.trim_end_matches('.').strip_suffix(domain);
    !domain.is_empty() && rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

fn is_in_network(address: IpAddr, network: &str) -> Option<bool> {
    let (start, length) = network.split_once('/').unwrap_or((network, ""));
    let start: IpAddr = start.trim_matches(['[', ']']).parse().ok()?;
    let (equal_bits, all_bits) = match (address, start) {
        (IpAddr::V4(a), IpAddr::V4(b)) => ((a.to_bits() ^ b.to_bits()).leading_zeros(), 32),
        (IpAddr::V6(a), IpAddr::V6(b)) => ((a.to_bits() ^ b.to_bits()).leading_zeros(), 128),
        _ => return None,
    };
    let length: u32 = if length.is_empty() { all_bits } else { length.parse().ok()? };
    Some(equal_bits >= length)
}
