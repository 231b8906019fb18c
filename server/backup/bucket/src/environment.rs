//! The environment variables and shared files from which AWS's own SDKs take their configuration.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fs};

use oarlock_sync::text_file;

/// A copy of the process's environment variables. Tests build their own, so they never use the developer's account.
#[derive(Clone)]
pub(crate) struct Environment(BTreeMap<String, String>);

impl Environment {
    pub(crate) fn from_process() -> Self {
        let texts = env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Self(texts.collect())
    }

    #[cfg(test)]
    pub(crate) fn new(variables: &[(&str, &str)]) -> Self {
        Self(variables.iter().map(|&(name, value)| (name.into(), value.into())).collect())
    }

    /// The value of the first variable in `names` that is set and not empty.
    pub(crate) fn get(&self, names: &[&str]) -> Option<&str> {
        let values = names.iter().filter_map(|name| self.0.get(*name));
        values.map(|value| value.trim()).find(|value| !value.is_empty())
    }

    pub(crate) fn profile_name(&self) -> &str {
        self.get(&["AWS_PROFILE"]).unwrap_or("default")
    }

    /// The path of `~/.aws/credentials` or its replacement, if that file exists.
    pub(crate) fn credentials_file(&self) -> Option<PathBuf> {
        self.shared_file("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials")
    }

    /// Reads the selected profile from `~/.aws/config` or its replacement. The file is optional, so the profile is
    /// empty if the file cannot be opened. Invalid text is an error, because the file may name the endpoint.
    pub(crate) fn config(&self) -> Result<Profile, String> {
        let Some(path) = self.shared_file("AWS_CONFIG_FILE", ".aws/config") else {
            return Ok(Profile::default());
        };
        let text = text_file::decode(&fs::read(&path).unwrap_or_default())
            .map_err(|error| format!("cannot read {}: {error}", path.display()))?;

        let mut profile = Profile::parse(&text, "profile", self.profile_name());
        if let Some(name) = profile.get("services") {
            let services = Profile::parse(&text, "services", name);
            profile.0.extend(services.0);
        }
        Ok(profile)
    }

    fn shared_file(&self, variable: &str, in_home: &str) -> Option<PathBuf> {
        let default = || Some(Path::new(self.get(&["HOME"])?).join(in_home));
        self.get(&[variable]).map(PathBuf::from).or_else(default).filter(|path| path.exists())
    }
}

/// The settings in one section of a shared file, by their names in lower case. A setting that is indented below
/// `s3 =` has a name such as `s3.addressing_style`.
#[derive(Default)]
pub(crate) struct Profile(BTreeMap<String, String>);

impl Profile {
    /// Reads the section `[NAME]` or `[KIND NAME]`, and the lines before the first section. A file of environment
    /// variable assignments can therefore be read too.
    pub(crate) fn parse(text: &str, kind: &str, name: &str) -> Self {
        let mut settings = BTreeMap::new();
        let mut is_selected = true;
        // The last setting without a value, and its indentation.
        let mut parent: Option<(String, usize)> = None;

        for line in text.split(['\n', '\r']) {
            let indentation = line.len() - line.trim_start().len();
            let line = line.trim();
            if line.starts_with(['#', ';']) {
                continue;
            }

            if let Some((title, _)) = line.strip_prefix('[').and_then(|it| it.split_once(']')) {
                let title = title.trim();
                is_selected = title == name
                    || title.split_once(' ').is_some_and(|it| (it.0, it.1.trim()) == (kind, name));
                parent = None;
            } else if let Some((key, value)) = line.split_once('=').filter(|_| is_selected) {
                let key = key.trim_start_matches("export ").trim().to_ascii_lowercase();
                let value = value.trim().to_owned();
                // Access keys are never nested, but pasting them from a web page can indent them.
                let is_access_key = key.starts_with("aws_");

                parent = parent.filter(|(_, outer)| indentation > *outer && !is_access_key);
                if let Some((outer, _)) = &parent {
                    settings.insert(format!("{outer}.{key}"), value);
                } else {
                    parent = value.is_empty().then(|| (key.clone(), indentation));
                    settings.insert(key, value);
                }
            }
        }
        Self(settings)
    }

    /// Checks that the access keys are ASCII. The server would reject other keys without saying why.
    pub(crate) fn check_keys(&self) -> Result<(), String> {
        let is_foreign = |name: &&String| {
            name.contains("aws_") && !(name.is_ascii() && self.get(name).is_none_or(str::is_ascii))
        };
        self.0.keys().find(is_foreign).map_or(Ok(()), |name| {
            Err(format!(
                "the line of {name} has a curly quote or another character that is not ASCII; type it again"
            ))
        })
    }

    /// The S3 endpoint that the profile names.
    pub(crate) fn endpoint(&self) -> Option<&str> {
        self.get("s3.endpoint_url").or_else(|| self.get("endpoint_url"))
    }

    /// The whole value of a setting, unless it is empty.
    pub(crate) fn line(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The value of a setting that cannot contain whitespace, without quotes and without a trailing comment.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let word = self.line(name)?.split_whitespace().next()?;
        Some(word.trim_matches(['"', '\''])).filter(|value| !value.is_empty())
    }
}
