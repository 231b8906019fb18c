//! The address of a running source: `redis://user:password@host:port/database`, or `rediss://` for TLS.

use anyhow::{Context as _, bail, ensure};
use oarlock_cli::address::check_address;
use percent_encoding::percent_decode_str;

const DEFAULT_PORT: u16 = 6379;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Url {
    pub(super) uses_tls: bool,
    pub(super) user: Option<String>,
    pub(super) password: Option<Vec<u8>>,
    /// Whether the credentials have no colon.
    pub(super) is_one_word: bool,
    pub(super) addr: String,
    /// If set, only this database is imported.
    pub(super) db: Option<u64>,
}

impl Url {
    /// `None` if `text` is not a URL, and so names a file. No error repeats the password.
    pub(super) fn parse(text: &str) -> anyhow::Result<Option<Self>> {
        let Some((scheme, rest)) = text.split_once("://") else { return Ok(None) };
        let uses_tls = match scheme.to_ascii_lowercase().as_str() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => bail!("the source is an RDB file, redis://… or rediss://…, and not {scheme}://…"),
        };

        let (credentials, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        // As in `redis-cli -u`, a word without a colon is the password.
        let (user, password) = credentials.split_once(':').unwrap_or(("", credentials));
        let user = String::from_utf8(percent_decode_str(user).collect())
            .context("the source's user name is not valid UTF-8")?;
        let password: Vec<u8> = percent_decode_str(password).collect();

        ensure!(!rest.contains('?'), "the source's URL takes no options after a `?`; see --help");
        let (host, db) = rest.split_once('/').unwrap_or((rest, ""));
        let has_port = host.rsplit_once(':').is_some_and(|(_, port)| !port.ends_with(']'));
        let addr = if has_port { host.to_owned() } else { format!("{host}:{DEFAULT_PORT}") };
        let addr = check_address(&addr).ok().context("the source's URL has no valid HOST:PORT")?;
        let db = Some(db).filter(|db| !db.is_empty()).map(str::parse).transpose();

        Ok(Some(Self {
            uses_tls,
            user: Some(user).filter(|user| !user.is_empty()),
            password: Some(password).filter(|password| !password.is_empty()),
            is_one_word: !credentials.contains(':'),
            addr,
            db: db.context("only the number of a database may follow the source's address")?,
        }))
    }

    /// The URL without its credentials.
    pub(super) fn name(&self) -> String {
        let scheme = if self.uses_tls { "rediss" } else { "redis" };
        let db = self.db.map_or_else(String::new, |db| format!("/{db}"));
        format!("{scheme}://{}{db}", self.addr)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_parsed_and_its_display_name_omits_the_password() {
        let parse = |text| Url::parse(text).unwrap().unwrap();
        let url = parse("rediss://ann:p%40s/s@w@cache.example:6380/3");
        assert_eq!(url.name(), "rediss://cache.example:6380/3");
        assert_eq!((url.user.unwrap(), url.password.unwrap()), ("ann".into(), b"p@s/s@w".into()));

        let url = parse("redis://secret@[::1]/");
        assert_eq!((url.name(), url.user, url.db), ("redis://[::1]:6379".into(), None, None));
        assert_eq!(url.password.unwrap(), b"secret");

        assert_eq!(parse("redis://:%ff100%@a").password.unwrap(), b"\xff100%");

        assert_eq!(Url::parse("dump.rdb").unwrap(), None);
        for wrong in ["http://a", "redis://:secret@a/b", "redis://:secret"] {
            assert!(!format!("{:#}", Url::parse(wrong).unwrap_err()).contains("secret"), "{wrong}");
        }
    }
}
