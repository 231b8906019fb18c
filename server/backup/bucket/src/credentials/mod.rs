//! The credential chain: finds the first configured source of access keys, and caches temporary keys.
//!
//! The chain is evaluated for each request, so rotating static keys in a file needs no restart. If the first configured
//! source fails, the request fails. Falling back to a later source would silently switch to a different identity.

mod issuer;
mod keys;

use std::path::{Path, PathBuf};

use jiff::Timestamp;
use oarlock_sync::text_file;
use parking_lot::Mutex;

use self::issuer::{Context, Issuer};
pub(crate) use self::keys::Keys;
use crate::environment::{Environment, Profile};
use crate::error::Failure;
use crate::options::Options;

/// Temporary keys are renewed this long before they expire. EC2 provides new keys at least five minutes in advance.
const RENEWAL_MARGIN_SECONDS: i64 = 300;
/// The minimum interval between attempts to renew keys that are still valid.
const RENEWAL_INTERVAL_SECONDS: i64 = 10;

pub(crate) struct Credentials {
    keys_file: Option<PathBuf>,
    uses_instance_role: bool,
    context: Context,
    cache: Mutex<Option<Cached>>,
}

enum Source {
    Static(Keys),
    Temporary(Issuer),
}

struct Cached {
    issuer: Issuer,
    keys: Keys,
    /// The Unix time of the last attempt to fetch keys.
    requested_at: i64,
}

impl Credentials {
    pub(crate) fn new(
        options: &Options,
        environment: Environment,
        region: &str,
        authorities: Option<PathBuf>,
    ) -> Self {
        Self {
            keys_file: options.keys_file.clone(),
            uses_instance_role: options.uses_instance_role,
            context: Context { environment, region: region.to_owned(), authorities },
            cache: Mutex::new(None),
        }
    }

    /// The keys for a request at the time `now`, by the server's clock.
    pub(crate) fn keys(&self, now: Timestamp) -> Result<Keys, Failure> {
        match self.source().map_err(Failure::Permanent)? {
            Source::Static(keys) => Ok(keys),
            Source::Temporary(issuer) => self.temporary_keys(issuer, now.as_second()),
        }
    }

    /// Discards the cached keys, after the server has rejected them.
    pub(crate) fn discard(&self) {
        *self.cache.lock() = None;
    }

    fn temporary_keys(&self, issuer: Issuer, now: i64) -> Result<Keys, Failure> {
        let mut still_valid = None;
        if let Some(cached) = self.cache.lock().as_mut().filter(|it| it.issuer == issuer) {
            let seconds_left = cached.keys.expires_at.map_or(i64::MAX, |it| it.as_second() - now);
            let is_due = seconds_left <= RENEWAL_MARGIN_SECONDS
                && now - cached.requested_at >= RENEWAL_INTERVAL_SECONDS;
            if seconds_left > 0 && !is_due {
                return Ok(cached.keys.clone());
            }
            // Other threads keep using the cached keys while this thread renews them.
            cached.requested_at = now;
            still_valid = (seconds_left > 0).then(|| cached.keys.clone());
        }

        match issuer.fetch(&self.context) {
            Ok(keys) => {
                *self.cache.lock() = Some(Cached { issuer, keys: keys.clone(), requested_at: now });
                Ok(keys)
            }
            Err(failure) => still_valid.ok_or(failure),
        }
    }

    fn source(&self) -> Result<Source, String> {
        let environment = &self.context.environment;
        let name = environment.profile_name();
        if let Some(path) = &self.keys_file {
            return profile_source(&read_profile(path, name)?, name)?.ok_or_else(|| {
                format!(
                    "{} needs the lines `aws_access_key_id = …` and `aws_secret_access_key = …`, before any section \
                     or in [{name}]",
                    path.display()
                )
            });
        }

        if let Some(keys) = Keys::from_variables(environment) {
            return Ok(Source::Static(keys));
        }
        if let Some(path) = environment.credentials_file()
            && let Some(source) = profile_source(&read_profile(&path, name)?, name)?
        {
            return Ok(source);
        }
        let config = environment.config()?;
        config.check_keys().map_err(|why| format!("in the AWS config file, {why}"))?;
        if let Some(source) = profile_source(&config, name)? {
            return Ok(source);
        }

        let issuer = Issuer::from_variables(environment)
            .or_else(|| self.uses_instance_role.then_some(Issuer::InstanceRole));
        issuer.map(Source::Temporary).ok_or_else(|| {
            format!(
                "there are no keys in the environment or in the AWS profile [{name}]; set AWS_ACCESS_KEY_ID and \
                 AWS_SECRET_ACCESS_KEY, or give --s3-keys-file or --s3-instance-role"
            )
        })
    }
}

/// Whether the keys file, the variables or `~/.aws/credentials` provide keys that Amazon has issued. A keys file that
/// has no keys yet may get such keys later, so it counts too.
pub(crate) fn may_have_static_amazon_keys(options: &Options, environment: &Environment) -> bool {
    let in_file =
        |path: &Path| Keys::from_profile(&read_profile(path, environment.profile_name()).ok()?);
    if let Some(path) = &options.keys_file {
        return in_file(path).is_none_or(|keys| keys.is_issued_by_amazon());
    }
    let keys =
        Keys::from_variables(environment).or_else(|| in_file(&environment.credentials_file()?));
    keys.is_some_and(|keys| keys.is_issued_by_amazon())
}

fn read_profile(path: &Path, name: &str) -> Result<Profile, String> {
    let unreadable = |why: String| format!("cannot read the keys in {}: {why}", path.display());
    let text = text_file::read(path).map_err(|error| unreadable(error.to_string()))?;
    let profile = Profile::parse(&text, "profile", name);
    profile.check_keys().map_err(unreadable)?;
    Ok(profile)
}

/// The source that `profile` configures, if any.
fn profile_source(profile: &Profile, name: &str) -> Result<Option<Source>, String> {
    if let Some(keys) = Keys::from_profile(profile) {
        return Ok(Some(Source::Static(keys)));
    }
    if let Some(issuer) = Issuer::from_profile(profile) {
        return Ok(Some(Source::Temporary(issuer)));
    }
    let unsupported = ["source_profile", "credential_source", "sso_session", "sso_start_url"];
    match unsupported.into_iter().find(|setting| profile.line(setting).is_some()) {
        Some(setting) => Err(format!(
            "the AWS profile [{name}] uses {setting}, which Oarlock does not support; select another profile that has \
             `credential_process = aws configure export-credentials --profile {name}`"
        )),
        None => Ok(None),
    }
}
