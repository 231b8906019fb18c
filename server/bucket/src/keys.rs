//! Finds the access keys. They are looked up for each request, so rotating the keys in a file needs no restart.

use std::path::{Path, PathBuf};

use rusty_s3::Credentials;

use crate::options::{read_text, variable};

const NAMES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];

/// Looks up the keys: in the `named` file if there is one, otherwise in the environment variables, and finally in the
/// standard AWS credentials file.
pub(crate) fn find(named: Option<&Path>) -> Result<Credentials, String> {
    if let Some(path) = named {
        return from_file(path);
    }
    if let Some(keys) = from_values(NAMES.map(|name| variable(&[name]))) {
        return Ok(keys);
    }

    let at_home = || Some(Path::new(&variable(&["HOME"])?).join(".aws/credentials"));
    let usual = variable(&["AWS_SHARED_CREDENTIALS_FILE"]).map(PathBuf::from);
    match usual.or_else(|| at_home().filter(|path| path.exists())) {
        Some(path) => from_file(&path),
        None => Err(format!(
            "there are no keys; set {} and {}, or give --s3-keys-file",
            NAMES[0], NAMES[1]
        )),
    }
}

fn from_file(path: &Path) -> Result<Credentials, String> {
    let name = path.display();
    let text =
        read_text(path).map_err(|error| format!("cannot read the keys in {name}: {error}"))?;
    let profile = variable(&["AWS_PROFILE"]).unwrap_or_else(|| "default".to_owned());
    parse(&text, &profile).ok_or_else(|| {
        format!(
            "{name} needs the lines `aws_access_key_id = …` and `aws_secret_access_key = …`, before any section or \
             in [{profile}]"
        )
    })
}

/// Parses the format of `~/.aws/credentials`, and also a file of environment variable assignments.
fn parse(text: &str, profile: &str) -> Option<Credentials> {
    let mut values = [None, None, None];
    let mut is_wanted = true;
    for line in text.split(['\n', '\r']).map(str::trim) {
        if let Some((section, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_wanted = section.trim() == profile;
        } else if let Some((name, value)) = line.split_once('=').filter(|_| is_wanted) {
            let name = name.trim_start_matches("export ").trim();
            // Keys contain no whitespace, so anything after the first word, such as a comment, is ignored.
            let value = value.split_whitespace().next().map(|it| it.trim_matches(['"', '\'']));
            if let Some(at) = NAMES.iter().position(|known| known.eq_ignore_ascii_case(name)) {
                values[at] = value.filter(|value| !value.is_empty()).map(str::to_owned);
            }
        }
    }
    from_values(values)
}

fn from_values([id, secret, token]: [Option<String>; 3]) -> Option<Credentials> {
    Some(match token {
        Some(token) => Credentials::new_with_token(id?, secret?, token),
        None => Credentials::new(id?, secret?),
    })
}

/// Redacts the `keys` in `text`. Some servers echo them in their error messages.
pub(crate) fn hidden_in(text: &str, keys: &Credentials) -> String {
    let parts = [keys.secret(), keys.key()].into_iter().chain(keys.token());
    parts.fold(text.to_owned(), |text, part| text.replace(part, "(key)"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_from_a_profile_or_from_variables_in_a_file() {
        for text in [
            "aws_access_key_id=id\naws_secret_access_key=a/b=",
            "export AWS_ACCESS_KEY_ID='id'\r\nAWS_SECRET_ACCESS_KEY=\"a/b=\" # renewed\r\nAWS_SESSION_TOKEN=",
            "[default]\raws_access_key_id = id\raws_secret_access_key = a/b=\r[other]\raws_access_key_id = x",
        ] {
            let keys = parse(text, "default").expect(text);
            assert_eq!((keys.key(), keys.secret(), keys.token()), ("id", "a/b=", None), "{text}");
        }
        assert!(
            parse("[other]\naws_access_key_id=id\naws_secret_access_key=s", "default").is_none()
        );
        assert!(parse("aws_access_key_id=id\n#aws_secret_access_key=s", "default").is_none());
    }
}
