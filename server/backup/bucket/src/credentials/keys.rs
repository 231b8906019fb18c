//! Access keys, and the formats in which their sources provide them.

use jiff::Timestamp;
use serde_json::Value;

use crate::environment::{Environment, Profile};
use crate::xml;

/// One set of access keys. The type does not implement `Debug`, so it cannot end up in a log.
#[derive(Clone)]
pub(crate) struct Keys {
    pub(crate) id: String,
    pub(crate) secret: String,
    pub(crate) token: Option<String>,
    pub(crate) expires_at: Option<Timestamp>,
}

impl Keys {
    pub(super) fn from_variables(environment: &Environment) -> Option<Self> {
        let names = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
        Self::new(names.map(|name| environment.get(&[name])), None)
    }

    pub(super) fn from_profile(profile: &Profile) -> Option<Self> {
        let names = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];
        Self::new(names.map(|name| profile.get(name)), None)
    }

    /// Parses the output of a `credential_process`, or the response of a container's or an instance's endpoint.
    pub(super) fn from_json(body: &[u8]) -> Option<Self> {
        let json: Value = serde_json::from_slice(body).ok()?;
        let field = |name: &str| json[name].as_str().filter(|value| !value.is_empty());
        let token = field("SessionToken").or_else(|| field("Token"));
        Self::new([field("AccessKeyId"), field("SecretAccessKey"), token], field("Expiration"))
    }

    /// Parses a response of the Security Token Service (STS).
    pub(super) fn from_xml(body: &[u8]) -> Option<Self> {
        let document = xml::parse(body)?;
        let node = document.descendants().find(|node| node.tag_name().name() == "Credentials")?;
        let field = |name: &str| xml::text(node, name).map(str::trim);
        Self::new(
            ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(field),
            field("Expiration"),
        )
    }

    fn new([id, secret, token]: [Option<&str>; 3], expiration: Option<&str>) -> Option<Self> {
        Some(Self {
            id: id?.to_owned(),
            secret: secret?.to_owned(),
            token: token.map(str::to_owned),
            expires_at: expiration.and_then(|time| time.parse().ok()),
        })
    }

    /// Whether the id has Amazon's format. Other servers are often set up with the example id from Amazon's manual.
    pub(super) fn is_issued_by_amazon(&self) -> bool {
        let has_prefix = self.id.starts_with("AKIA") || self.id.starts_with("ASIA");
        has_prefix && self.id.len() == 20 && !self.id.ends_with("EXAMPLE")
    }

    /// Removes the keys from `text`. Some servers echo them in their error messages.
    pub(crate) fn redact(&self, text: &str) -> String {
        let parts = self.token.iter().chain([&self.secret, &self.id]);
        parts.fold(text.to_owned(), |text, part| text.replace(part.as_str(), "(key)"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Option<Keys> {
        Keys::from_profile(&Profile::parse(text, "profile", "default"))
    }

    #[test]
    fn keys_are_read_from_a_profile_or_from_variables_in_a_file() {
        for text in [
            "aws_access_key_id=id\naws_secret_access_key=a/b=",
            "export AWS_ACCESS_KEY_ID='id'\r\nAWS_SECRET_ACCESS_KEY=\"a/b=\" # renewed\r\nAWS_SESSION_TOKEN=",
            "aws_session_token =\n  aws_access_key_id = id\n  aws_secret_access_key = a/b=",
            "[default]\raws_access_key_id = id\raws_secret_access_key = a/b=\r[other]\raws_access_key_id = x",
        ] {
            let keys = parse(text).expect(text);
            assert_eq!(
                (&*keys.id, &*keys.secret, keys.token.as_deref()),
                ("id", "a/b=", None),
                "{text}"
            );
        }
        assert!(parse("[other]\naws_access_key_id=id\naws_secret_access_key=s").is_none());
        assert!(parse("aws_access_key_id=id\n#aws_secret_access_key=s").is_none());
    }

    #[test]
    fn a_key_that_is_not_ascii_is_refused_by_its_name() {
        let check = |text| Profile::parse(text, "profile", "default").check_keys();
        for text in ["aws_access_key_id = “id”", "\u{200b}aws_access_key_id = id"] {
            assert!(check(text).unwrap_err().contains("aws_access_key_id has a curly quote"));
        }
        assert_eq!(check("aws_access_key_id = id # für Köln"), Ok(()));
    }
}
