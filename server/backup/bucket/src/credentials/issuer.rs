//! Fetches temporary keys: from STS with a web identity token, from a program, or from the endpoint of a container or
//! an EC2 instance.

use std::io::{self, Read as _};
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use oarlock_sync::text_file;
use url::Url;

use super::keys::Keys;
use crate::environment::{Environment, Profile};
use crate::error::Failure;
use crate::http::Http;
use crate::proxy::proxy_for;
use crate::urls::{amazon_endpoint, encode_query, parse_http_url};
use crate::xml::ServiceError;

const ECS_ENDPOINT: &str = "http://169.254.170.2";
const INSTANCE_ENDPOINT: &str = "http://169.254.169.254";
/// The addresses of the credential agents of ECS and of EKS Pod Identity.
const CONTAINER_HOSTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "fd00:ec2::23"];

/// A `credential_process` is killed if it prints nothing for this long.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(60);
const PROCESS_OUTPUT_BYTES_MAX: u64 = 1 << 20;

/// The settings that issuers share.
pub(super) struct Context {
    pub(super) environment: Environment,
    pub(super) region: String,
    pub(super) authorities: Option<PathBuf>,
}

/// A source of temporary keys.
#[derive(PartialEq, Eq)]
pub(super) enum Issuer {
    WebIdentity { role: String, token_file: String, session: String },
    Process { command: String },
    Container { url: String },
    InstanceRole,
}

impl Issuer {
    pub(super) fn from_profile(profile: &Profile) -> Option<Self> {
        let web_identity = Self::web_identity(
            profile.get("role_arn"),
            profile.line("web_identity_token_file"),
            profile.get("role_session_name"),
        );
        let command = profile.line("credential_process");
        web_identity.or_else(|| command.map(|it| Self::Process { command: it.to_owned() }))
    }

    pub(super) fn from_variables(environment: &Environment) -> Option<Self> {
        let web_identity = Self::web_identity(
            environment.get(&["AWS_ROLE_ARN"]),
            environment.get(&["AWS_WEB_IDENTITY_TOKEN_FILE"]),
            environment.get(&["AWS_ROLE_SESSION_NAME"]),
        );
        let url = match environment.get(&["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"]) {
            Some(path) => Some(format!("{ECS_ENDPOINT}/{}", path.trim_start_matches('/'))),
            None => environment.get(&["AWS_CONTAINER_CREDENTIALS_FULL_URI"]).map(str::to_owned),
        };
        web_identity.or_else(|| url.map(|url| Self::Container { url }))
    }

    fn web_identity(role: Option<&str>, file: Option<&str>, session: Option<&str>) -> Option<Self> {
        Some(Self::WebIdentity {
            role: role?.to_owned(),
            token_file: file?.to_owned(),
            session: session.unwrap_or("oarlock").to_owned(),
        })
    }

    pub(super) fn fetch(&self, context: &Context) -> Result<Keys, Failure> {
        let (name, keys) = match self {
            Self::WebIdentity { role, token_file, session } => {
                ("STS", assume_role(context, role, token_file, session))
            }
            Self::Process { command } => ("credential_process", run_process(command)),
            Self::Container { url } => ("the container's endpoint", ask_container(context, url)),
            Self::InstanceRole => ("the instance metadata service", ask_instance(context)),
        };

        let explain = |why: &str| format!("cannot get credentials from {name}: {why}");
        match keys {
            Ok(Some(keys)) => Ok(keys),
            // The output is not shown, because it may contain a secret.
            Ok(None) => {
                Err(Failure::Permanent(explain("it returned no AccessKeyId and SecretAccessKey")))
            }
            Err(Failure::Transient(why)) => Err(Failure::Transient(explain(&why))),
            Err(Failure::Permanent(why)) => Err(Failure::Permanent(explain(&why))),
            Err(other) => Err(other),
        }
    }
}

fn assume_role(
    context: &Context,
    role: &str,
    token_file: &str,
    session: &str,
) -> Result<Option<Keys>, Failure> {
    let environment = &context.environment;
    let config = environment.config().map_err(Failure::Permanent)?;
    let named = (environment.get(&["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"]))
        .or_else(|| config.get("sts.endpoint_url"))
        .or_else(|| config.get("endpoint_url"));
    let endpoint = named.map(str::to_owned).or_else(|| amazon_endpoint("sts", &context.region));
    let url = service_url(&endpoint.unwrap_or_default(), "AWS_ENDPOINT_URL_STS")?;

    // Kubernetes rotates the token, so the file is read each time.
    let token = read_token(token_file)?;
    let form = encode_query(&[
        ("Action", "AssumeRoleWithWebIdentity"),
        ("RoleArn", role),
        ("RoleSessionName", session),
        ("Version", "2011-06-15"),
        ("WebIdentityToken", token.as_str()),
    ]);
    let http = Http::new(&url, proxy_for(&url, environment), context.authorities.as_deref());
    let http = http.map_err(Failure::Permanent)?;
    let headers = [("content-type", "application/x-www-form-urlencoded")];
    Ok(Keys::from_xml(&call(&http, "POST", &url, &headers, &form, &token)?))
}

fn ask_container(context: &Context, url: &str) -> Result<Option<Keys>, Failure> {
    let url = service_url(url, "AWS_CONTAINER_CREDENTIALS_FULL_URI")?;
    if !is_safe_container_url(&url) {
        return Err(Failure::Permanent(
            "AWS_CONTAINER_CREDENTIALS_FULL_URI must use HTTPS, or name a loopback address or the agent of ECS or EKS"
                .to_owned(),
        ));
    }

    let environment = &context.environment;
    let token = match environment.get(&["AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"]) {
        Some(path) => read_token(path)?,
        None => {
            environment.get(&["AWS_CONTAINER_AUTHORIZATION_TOKEN"]).unwrap_or_default().to_owned()
        }
    };
    let header = (!token.is_empty()).then_some(("authorization", token.as_str()));
    Ok(Keys::from_json(&call(&direct(&url)?, "GET", &url, header.as_slice(), "", &token)?))
}

/// Whether the authorization token and the keys can travel to and from `url` without crossing a network in plaintext.
fn is_safe_container_url(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    url.scheme() == "https"
        || host == "localhost"
        || CONTAINER_HOSTS.contains(&host)
        || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Uses version 2 of the instance metadata service, in which each request needs a session token.
fn ask_instance(context: &Context) -> Result<Option<Keys>, Failure> {
    const VARIABLE: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT";

    let environment = &context.environment;
    let disabled = environment.get(&["AWS_EC2_METADATA_DISABLED"]);
    if disabled.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Err(Failure::Permanent("AWS_EC2_METADATA_DISABLED is set".to_owned()));
    }
    let endpoint = environment.get(&[VARIABLE]).unwrap_or(INSTANCE_ENDPOINT).trim_end_matches('/');
    let url_for = |path: &str| service_url(&format!("{endpoint}/latest/{path}"), VARIABLE);

    let token_url = url_for("api/token")?;
    let http = direct(&token_url)?;
    let lifetime = [("x-aws-ec2-metadata-token-ttl-seconds", "60")];
    let token = call(&http, "PUT", &token_url, &lifetime, "", "")?;
    let token = String::from_utf8_lossy(&token);
    let token = token.trim();

    let get = |role: &str| {
        let url = url_for(&format!("meta-data/iam/security-credentials/{role}"))?;
        call(&http, "GET", &url, &[("x-aws-ec2-metadata-token", token)], "", token)
    };
    let role = get("")?;
    Ok(Keys::from_json(&get(String::from_utf8_lossy(&role).trim())?))
}

fn run_process(command: &str) -> Result<Option<Keys>, Failure> {
    let words = shlex::split(command).unwrap_or_default();
    let Some((program, arguments)) = words.split_first() else {
        return Err(Failure::Permanent("the command is empty or has an unclosed quote".to_owned()));
    };
    // The arguments are not shown, because they may contain a secret.
    let output = output_of(program, arguments).map_err(|error| {
        Failure::Permanent(format!("{program} failed: {error}; run it by hand to see its messages"))
    })?;
    Ok(Keys::from_json(&output))
}

fn output_of(program: &str, arguments: &[String]) -> io::Result<Vec<u8>> {
    // Unlike a pipe, a socket supports a read timeout. Without one, a program that hangs would stop the backups without
    // any error.
    let (reader, writer) = UnixStream::pair()?;
    reader.set_read_timeout(Some(PROCESS_TIMEOUT))?;
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(OwnedFd::from(writer))
        .stderr(Stdio::null())
        .spawn()?;

    let mut output = Vec::new();
    let read = reader.take(PROCESS_OUTPUT_BYTES_MAX).read_to_end(&mut output);
    if read.is_err() {
        child.kill()?;
    }
    let status = child.wait()?;
    match read {
        Ok(_) if status.success() => Ok(output),
        Ok(_) => Err(io::Error::other(status.to_string())),
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    }
}

fn read_token(path: &str) -> Result<String, Failure> {
    let text = text_file::read(path.as_ref())
        .map_err(|error| Failure::Permanent(format!("cannot read the token in {path}: {error}")))?;
    Ok(text.trim().to_owned())
}

fn service_url(text: &str, variable: &str) -> Result<Url, Failure> {
    parse_http_url(text)
        .ok_or_else(|| Failure::Permanent(format!("set {variable} to an HTTP or HTTPS URL")))
}

/// A client for an endpoint on this machine. A proxy would reach its own machine's endpoint, and get the wrong keys.
fn direct(url: &Url) -> Result<Http, Failure> {
    Http::new(url, None, None).map_err(Failure::Permanent)
}

/// Returns the body of a successful response. `secret` is removed from an error message.
fn call(
    http: &Http,
    method: &str,
    url: &Url,
    headers: &[(&str, &str)],
    body: &str,
    secret: &str,
) -> Result<Vec<u8>, Failure> {
    let response = http.send(method, url, headers, body.as_bytes())?;
    if response.is_success() {
        return Ok(response.body);
    }

    let error = ServiceError::find_all(&response.body).into_iter().next().unwrap_or_default();
    let why = error.describe(&http.describe(url), response.status);
    let why = if secret.is_empty() { why } else { why.replace(secret, "(token)") };
    Err(if error.is_transient(response.status) {
        Failure::Transient(why)
    } else {
        Failure::Permanent(why)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_credentials_travel_in_plaintext_only_on_the_same_machine() {
        let is_safe = |url: &str| is_safe_container_url(&url.parse().unwrap());
        assert!(
            ["http://127.0.0.2:1/", "http://[::1]/", "https://a.invalid/"].into_iter().all(is_safe)
        );
        assert!(!["http://a.invalid/", "http://127.0.0.1.invalid/"].into_iter().any(is_safe));
    }
}
