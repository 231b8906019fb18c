//! A member of a cluster as command lines spell it: `ID=PEER_ADDR`, or `ID=PEER_ADDR/CLIENT_ADDR`.

use std::fmt;
use std::str::FromStr;

use super::address::{log_warning, parse_for_others};

/// One member. As text it is `ID=PEER_ADDR`, or `ID=PEER_ADDR/CLIENT_ADDR`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// The node's id. Ids start at 1.
    pub id: u64,
    /// The `host:port` for the other members.
    pub peer_addr: String,
    /// The `host:port` for clients, if known.
    pub client_addr: Option<String>,
}

impl Member {
    /// The member `id`, which the other nodes reach at `peer_addr`, and clients at `client_addr`.
    pub fn new(id: u64, peer_addr: impl Into<String>, client_addr: Option<String>) -> Self {
        Self { id, peer_addr: peer_addr.into(), client_addr }
    }

    /// Parses a member. Calls `warn` for an address in a short form, such as `127.1`, that it has to expand.
    #[doc(hidden)]
    pub fn parse(text: &str, warn: fn(String)) -> Result<Self, String> {
        let form = "expected ID=HOST:PORT, such as 2=10.0.0.2:7101";
        let text = text.trim();
        if text.matches('=').count() > 1 {
            return Err(
                "this takes one node: give --peer once for each, as in --peer 2=HOST:PORT \
                        --peer 3=HOST:PORT"
                    .to_owned(),
            );
        }

        let (id, addresses) = text.split_once('=').ok_or(form)?;
        let id: u64 = id.trim().parse().map_err(|_| format!("{id:?} is not a node id; {form}"))?;
        if id == 0 {
            return Err("node ids begin at 1".to_owned());
        }

        // A URL has slashes too. Leave it whole, so that the address parser explains the mistake.
        let (peer_addr, client_addr) = match addresses.split_once('/') {
            Some((peer, client)) if !addresses.contains("://") => (peer, Some(client)),
            _ => (addresses, None),
        };
        Ok(Self {
            id,
            peer_addr: parse_for_others(peer_addr, warn)?,
            client_addr: client_addr.map(|it| parse_for_others(it, warn)).transpose()?,
        })
    }

    /// Both addresses in the form that the cluster's configuration stores: `peer` or `peer/client`.
    pub fn address(&self) -> String {
        match &self.client_addr {
            Some(client) => format!("{}/{client}", self.peer_addr),
            None => self.peer_addr.clone(),
        }
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.id, self.address())
    }
}

impl FromStr for Member {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text, log_warning)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_round_trips_through_its_text_form() {
        for text in ["1=127.0.0.1:7101", "2=[::1]:7101/host.example:7001"] {
            assert_eq!(text.parse::<Member>().unwrap().to_string(), text);
        }
        assert_eq!(" 3=HOST:07101 ".parse::<Member>().unwrap().to_string(), "3=host:7101");
    }

    #[test]
    fn a_malformed_member_is_refused_with_an_error_that_shows_the_expected_form() {
        for (text, named) in [
            ("127.0.0.1:7101", "ID=HOST:PORT"),
            ("x=127.0.0.1:7101", "\"x\""),
            ("0=127.0.0.1:7101", "begin at 1"),
            ("1=127.0.0.1", "HOST:PORT"),
            ("1=:7101", "HOST:PORT"),
            ("1=a:70000", "a:70000"),
            ("1=a:1/b", "\"b\""),
            ("2=a:1,3=b:1", "--peer 2=HOST:PORT --peer 3=HOST:PORT"),
            ("2=a:1 3=b:1", "--peer once for each"),
            ("2=a:1,b:1", "not a list"),
            ("2=http://a:1", "write a:1"),
            ("2=0.0.0.0:1", "--listen-host"),
            ("2=a:1/[::]:1", "cannot connect to [::]:1"),
            ("2=a:0", "choose a port"),
        ] {
            let error = text.parse::<Member>().unwrap_err();
            assert!(error.contains(named), "{text}: {error}");
        }
    }
}
