//! The flags for the Unix socket of a node or a gateway.

use std::path::PathBuf;

use oarlock_cli::address::check_address;
use oarlock_server::UnixSocketConfig;

#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct UnixSocketArgs {
    /// Serve Redis clients on a Unix socket at this path. Its directory must exist.
    #[arg(long, value_name = "PATH")]
    unix_socket: Option<PathBuf>,
    /// The file mode of the Unix socket, in octal. With 660, the members of the file's group may
    /// connect too [default: 600].
    #[arg(long, value_name = "MODE", requires = "unix_socket", value_parser = parse_mode)]
    unix_socket_mode: Option<u32>,
}

impl UnixSocketArgs {
    pub(crate) fn config(&self) -> Option<UnixSocketConfig> {
        let mut config = UnixSocketConfig::new(self.unix_socket.as_ref()?);
        config.mode = self.unix_socket_mode.unwrap_or(config.mode);
        Some(config)
    }
}

/// Parses a mode that lets the file's owner read and write.
///
/// That condition also catches a mode that was converted to decimal on its way here, as TOML's `0o660` and YAML's
/// `0660` are. Read as octal, the resulting 432 would give all users access.
fn parse_mode(text: &str) -> Result<u32, String> {
    let mode = u32::from_str_radix(text.trim(), 8).ok();
    mode.filter(|mode| (0o600..=0o777).contains(mode)).ok_or_else(|| {
        "expected three octal digits from 600 to 777, without a prefix, such as 660".to_owned()
    })
}

/// Parses the value of `--client-addr`, and names the right flag for the path of a socket.
pub(crate) fn check_client_address(text: &str) -> Result<String, String> {
    let is_path = ["/", "./", "../", "unix:"].iter().any(|prefix| text.starts_with(prefix));
    check_address(text).map_err(|why| {
        if is_path {
            "expected HOST:PORT; give the path of a Unix socket as --unix-socket".to_owned()
        } else {
            why
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_mode_that_was_converted_to_decimal_is_refused() {
        assert_eq!(parse_mode("660"), Ok(0o660));
        assert_eq!(parse_mode("0600"), Ok(0o600));
        for mode in 0o600..=0o777_u32 {
            assert!(parse_mode(&mode.to_string()).is_err(), "{mode:o}");
        }
    }
}
