//! Who may see the console and its data, which show keys and commands.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;
use oarlock_kvserver::resp::{AdminRight, Claim, FrontEnd, NotAllowed, Visitor};

/// The user and the password of HTTP's Basic authentication.
#[derive(Debug, PartialEq, Eq)]
struct Login {
    user: String,
    password: Vec<u8>,
}

/// Checks that this request of `client` may see the console. A password in the `Authorization` header takes precedence
/// over the name in the client's certificate.
pub(super) fn check(
    front: &Arc<FrontEnd>,
    authorization: Option<&[u8]>,
    certificate_name: Option<&str>,
    client: SocketAddr,
) -> Result<(), NotAllowed> {
    let login = authorization.and_then(Login::parse);
    let claim = match &login {
        Some(Login { user, password }) if user.is_empty() => Claim::Password("default", password),
        Some(Login { user, password }) => Claim::Password(user, password),
        None => certificate_name.map_or(Claim::None, Claim::Certificate),
    };
    Visitor::new(Arc::clone(front), claim, client.to_string()).check(AdminRight::Console)
}

/// Whether `host` may be the domain of a third party's website.
///
/// This guards against DNS rebinding. In that attack, the owner of a website points its domain at this node, so that
/// the site's script can read the console from a visitor's browser. A host is safe if it is one of the node's `own`
/// addresses, an IP address, or a name that cannot be registered publicly.
pub(super) fn is_foreign<'a>(host: &str, mut own: impl Iterator<Item = &'a str>) -> bool {
    const PRIVATE_ENDINGS: [&str; 5] = ["localhost", "local", "internal", "svc", "arpa"];

    let name_of = |address: &str| {
        address.split(':').next().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase()
    };
    let name = name_of(host);
    let is_public =
        name.rsplit_once('.').is_some_and(|(_, ending)| !PRIVATE_ENDINGS.contains(&ending));
    is_public && name.parse::<Ipv4Addr>().is_err() && own.all(|address| name_of(address) != name)
}

impl Login {
    /// Reads the value of the header `Authorization`.
    fn parse(header: &[u8]) -> Option<Self> {
        let (scheme, encoded) = header.split_at_checked("Basic ".len())?;
        if !scheme.eq_ignore_ascii_case(b"Basic ") {
            return None;
        }

        let decoded = STANDARD_PAD_INDIFFERENT.decode(encoded.trim_ascii()).ok()?;
        let colon = decoded.iter().position(|byte| *byte == b':')?;
        let user = String::from_utf8_lossy(&decoded[..colon]).into_owned();
        Some(Self { user, password: decoded[colon + 1..].to_vec() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_public_name_that_is_not_the_nodes_own_is_foreign() {
        let is_foreign = |host| is_foreign(host, ["db.example.com:7001"].into_iter());
        for host in [
            "",
            "10.0.0.1:80",
            "[::ffff:10.0.0.1]:80",
            "node-1",
            "oarlock.prod.svc",
            "DB.example.com.:7201",
        ] {
            assert!(!is_foreign(host), "{host}");
        }
        assert!(is_foreign("example.com:7201") && is_foreign("10.0.0.1.example.com."));
    }

    #[test]
    fn a_password_may_have_colons_and_any_letters() {
        let login = Login::parse(b"basic ZGVmYXVsdDphOsO8Pj8=").unwrap();
        assert_eq!((&*login.user, &*login.password), ("default", "a:ü>?".as_bytes()));
        for header in ["", "Basic", "Basic !!!!", "Basic ZGVmYXVsdA==", "Bearer OmE="] {
            assert_eq!(Login::parse(header.as_bytes()), None, "{header}");
        }
    }
}
