//! Addresses as people type them: `HOST:PORT`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// A host and a port in canonical form: `LocalHost:07001` becomes `localhost:7001`, and
/// `[0:0:0:0:0:0:0:1]:7001` becomes `[::1]:7001`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Address {
    host: String,
    port: u16,
}

/// Why a text is not an [`Address`]. The message also shows the right form.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct NotAnAddress(String);

impl Address {
    /// Like [`str::parse`], but also accepts the short IPv4 forms of `inet_aton`, such as `127.1:7001`. Such a form may
    /// be a typo, so `warn` is called with a warning.
    pub fn parse_or_expand(text: &str, warn: impl FnOnce(String)) -> Result<Self, NotAnAddress> {
        let text = text.trim();
        let short = text.rsplit_once(':').and_then(|(host, port)| Some((expand_ipv4(host)?, port)));
        let Some((ip, port)) = short else { return text.parse() };

        let address: Self = format!("{ip}:{port}").parse()?;
        warn(format!("{text} is read as {address}; write all four numbers"));
        Ok(address)
    }

    /// The host: a name, an IPv4 address, or an IPv6 address without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Whether the host is a wildcard such as `0.0.0.0` or `[::]`. A node can listen on it, but
    /// other machines cannot connect to it.
    pub fn is_unspecified(&self) -> bool {
        self.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
    }

    /// Refuses an address that other machines cannot connect to.
    pub fn check_for_others(&self) -> Result<(), NotAnAddress> {
        let advice = if self.is_unspecified() {
            "write the address by which they reach this node. If the machine does not have that address itself, let the \
             node listen on all with --listen-host 0.0.0.0"
        } else if self.port == 0 {
            "choose a port"
        } else {
            return Ok(());
        };
        Err(NotAnAddress(format!("other machines cannot connect to {self}: {advice}")))
    }

    /// Whether both are the same host and port. `host.example.` is `host.example`.
    pub fn is_same(&self, other: &Self) -> bool {
        let name = |address: &Self| address.host.trim_end_matches('.').to_owned();
        self.port == other.port && name(self) == name(other)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

impl FromStr for Address {
    type Err = NotAnAddress;

    fn from_str(text: &str) -> Result<Self, NotAnAddress> {
        let text = text.trim();
        let wrong = |why: &str| NotAnAddress(format!("{text:?} is not a valid address: {why}"));
        if let Some((scheme, rest)) = text.split_once("://") {
            let rest = rest.trim_end_matches('/');
            return Err(wrong(&format!("leave out {scheme}://, and write {rest}")));
        }

        if text.starts_with('/') {
            return Err(wrong("it is a path; expected HOST:PORT"));
        }

        if text.contains([',', ' ', ';']) {
            return Err(wrong("it takes one HOST:PORT, not a list"));
        }

        let is_bare_ip = text.trim_matches(['[', ']']).parse::<Ipv6Addr>().is_ok();
        let Some((host, port)) = text.rsplit_once(':').filter(|_| !is_bare_ip) else {
            let host = if text.is_empty() { "127.0.0.1" } else { text.trim_matches(['[', ']']) };
            let is_number = host.bytes().all(|byte| byte.is_ascii_digit());
            let example = match host.contains(':') {
                true => format!("[{host}]:7001"),
                false if is_number => format!("127.0.0.1:{host}"),
                false => format!("{host}:7001"),
            };
            return Err(wrong(&format!("expected HOST:PORT, such as {example}")));
        };
        let host = parse_host(host).map_err(|why| wrong(&why))?;
        let is_number = !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
        let port = port.parse().ok().filter(|_| is_number);
        let port = port.ok_or_else(|| wrong("a port is a number up to 65535, as in HOST:PORT"))?;
        Ok(Self { host, port })
    }
}

/// Parses the short IPv4 forms of `inet_aton`: `0`, or two or three decimal numbers separated by dots. The last number
/// fills all remaining bytes, so `127.1` is `127.0.0.1`. A single number other than 0 is rejected, because it is more
/// likely a port in the wrong place.
fn expand_ipv4(host: &str) -> Option<Ipv4Addr> {
    let decimal = |part: &str| part.parse().ok().filter(|number: &u32| number.to_string() == part);
    let numbers: Vec<u32> = host.split('.').map(decimal).collect::<Option<_>>()?;
    let bits = match numbers[..] {
        [0] => 0,
        [a @ ..=0xff, rest @ ..=0xff_ffff] => a << 24 | rest,
        [a @ ..=0xff, b @ ..=0xff, rest @ ..=0xffff] => a << 24 | b << 16 | rest,
        _ => return None,
    };
    Some(Ipv4Addr::from_bits(bits))
}

/// Parses a host, which is either the part of an address before the port, or a whole address without a port. An IPv6
/// address must be in brackets.
fn parse_host(host: &str) -> Result<String, String> {
    if let Some(inner) = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        // A link-local address has its network interface after a `%`.
        let (ip, zone) = inner.split_once('%').map_or((inner, None), |(ip, zone)| (ip, Some(zone)));
        let ip: Ipv6Addr =
            ip.parse().map_err(|_| format!("{inner:?} is not a valid IPv6 address"))?;
        return Ok(zone.map_or_else(|| ip.to_string(), |zone| format!("{ip}%{zone}")));
    }

    if host.matches(':').count() > 1 {
        return Err(format!("an IPv6 address needs brackets, as in [{host}]:PORT"));
    }

    let is_usual = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_' | '.');
    if let Some(strange) = host.chars().find(|&c| !is_usual(c)) {
        return Err(format!("a host name cannot contain {strange:?}; expected HOST:PORT"));
    }

    let last = host.trim_end_matches('.').rsplit('.').next().unwrap_or_default();
    if last.is_empty() {
        return Err("the host is missing; expected HOST:PORT, such as 127.0.0.1:7001".to_owned());
    }

    // Refuse short and octal forms: the system would read 10.0.0.010 as 10.0.0.8, and 10.1 as
    // 10.0.0.1.
    if last.bytes().all(|byte| byte.is_ascii_digit()) {
        let ip = host.parse::<Ipv4Addr>();
        let ip = ip.map_err(|_| {
            format!(
                "{host} is not a valid IPv4 address; expected four numbers up to 255, without leading zeros"
            )
        })?;
        return Ok(ip.to_string());
    }
    Ok(host.to_lowercase())
}

/// Reads a host without a port: `0.0.0.0`, `::`, `[::]` or a name. The result has no brackets.
pub fn parse_lone_host(text: &str) -> Result<String, NotAnAddress> {
    let host = text.trim();
    let wrong = |why: &str| NotAnAddress(format!("{host:?} is not a valid host: {why}"));
    if let Ok(ip) = host.parse::<Ipv6Addr>() {
        return Ok(ip.to_string());
    }

    if host == "*" {
        return Err(wrong("for all addresses of this machine write 0.0.0.0, or [::]"));
    }

    if !host.ends_with(']') && host.contains(':') {
        return Err(wrong("write it without a port"));
    }
    parse_host(host).map_err(|why| wrong(&why.replace("; expected HOST:PORT", "")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_spellings_of_one_address_are_read_as_the_same() {
        for (typed, read) in [
            ("127.0.0.1:7001", "127.0.0.1:7001"),
            (" 127.0.0.1:7001 ", "127.0.0.1:7001"),
            ("LOCALHOST:07001", "localhost:7001"),
            ("[::1]:7001", "[::1]:7001"),
            ("[0:0:0:0:0:0:0:1]:7001", "[::1]:7001"),
            ("[FE80::1%eth0]:7001", "[fe80::1%eth0]:7001"),
            ("node-1.my_net.example:65535", "node-1.my_net.example:65535"),
            ("node-1.example.:1", "node-1.example.:1"),
            ("0.0.0.0:0", "0.0.0.0:0"),
        ] {
            assert_eq!(typed.parse::<Address>().unwrap().to_string(), read, "{typed}");
        }

        let [plain, dotted] = ["a.example:1", "A.example.:1"].map(|text| text.parse().unwrap());
        assert!(Address::is_same(&plain, &dotted));
        assert!(!plain.is_same(&"a.example:2".parse().unwrap()));
    }

    #[test]
    fn a_wrong_address_is_refused_with_the_right_form() {
        for (typed, form) in [
            ("", "such as 127.0.0.1:7001"),
            ("7001", "such as 127.0.0.1:7001"),
            ("localhost", "such as localhost:7001"),
            ("/run/redis.sock", "it is a path"),
            (":7001", "such as 127.0.0.1:7001"),
            (".:7001", "the host is missing"),
            ("::1", "such as [::1]:7001"),
            ("[::1]", "such as [::1]:7001"),
            ("fe80::1%eth0:7001", "needs brackets, as in [fe80::1%eth0]:PORT"),
            ("2001:db8::10.0.0.1:70010", "needs brackets"),
            ("[localhost]:7001", "not a valid IPv6 address"),
            ("redis://10.0.0.1:7001/", "write 10.0.0.1:7001"),
            ("10.0.0.1:7001,10.0.0.2:7001", "not a list"),
            ("10.0.0.1 7001", "not a list"),
            ("10.0.0.1:7001/10.0.0.1:7101", "expected HOST:PORT"),
            ("2=10.0.0.1:7001", "'='"),
            ("host:", "a number up to 65535"),
            ("host:65536", "a number up to 65535"),
            ("host:+7001", "a number up to 65535"),
            ("host:http", "a number up to 65535"),
            ("10.0.0.256:7001", "not a valid IPv4 address"),
            ("10.0.0.010:7001", "without leading zeros"),
            ("127.1:7001", "four numbers"),
            ("0:7001", "four numbers"),
        ] {
            let error = typed.parse::<Address>().expect_err(typed).to_string();
            assert!(error.contains(form), "{typed}: {error}");
        }
    }

    #[test]
    fn a_short_ipv4_address_is_expanded_with_a_warning() {
        for (typed, read) in
            [("127.1:1", "127.0.0.1:1"), ("10.1.258:1", "10.1.1.2:1"), ("0:1", "0.0.0.0:1")]
        {
            let mut warning = String::new();
            let address = Address::parse_or_expand(typed, |text| warning = text).unwrap();
            assert_eq!(address.to_string(), read);
            assert!(warning.contains(read), "{warning}");
        }

        let read = |typed| Address::parse_or_expand(typed, |warning| panic!("{warning}"));
        assert!(read("127.0.0.1:1").is_ok());
        for typed in ["7001:7001", "10.010:1", "256.1:1", "1.1.65536:1", "127.1:x", "127.1"] {
            assert!(read(typed).is_err(), "{typed}");
        }
    }

    #[test]
    fn addresses_that_no_other_machine_can_connect_to_are_told_apart() {
        for (typed, is_unspecified) in
            [("0.0.0.0:1", true), ("[::]:1", true), ("[0::0]:1", true), ("127.0.0.1:1", false)]
        {
            assert_eq!(typed.parse::<Address>().unwrap().is_unspecified(), is_unspecified);
        }
    }

    #[test]
    fn a_lone_host_may_have_brackets_but_no_port() {
        for (typed, read) in
            [("0.0.0.0", "0.0.0.0"), ("::", "::"), ("[::]", "::"), ("Eth.example", "eth.example")]
        {
            assert_eq!(parse_lone_host(typed).as_deref(), Ok(read), "{typed}");
        }

        for (typed, form) in [
            ("0.0.0.0:7001", "without a port"),
            ("[::]:7001", "without a port"),
            ("*", "write 0.0.0.0"),
            ("", "missing"),
            ("0", "four numbers"),
        ] {
            let error = parse_lone_host(typed).expect_err(typed).to_string();
            assert!(error.contains(form), "{typed}: {error}");
        }
    }
}
