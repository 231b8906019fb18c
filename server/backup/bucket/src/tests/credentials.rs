//! Each source of the credential chain, and the renewal of temporary keys.

use std::fs;

use jiff::Timestamp;
use tempfile::NamedTempFile;

use super::mock::{Mock, STATIC_KEYS, error, ok, open};
use crate::Options;
use crate::credentials::Credentials;
use crate::environment::Environment;

const CONTAINER_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";

/// 2100-01-01, as a Unix time.
const EXPIRY: i64 = 4_102_444_800;

fn json(id: &str) -> String {
    format!(
        r#"{{"AccessKeyId":"{id}","SecretAccessKey":"secret","Token":"session","Expiration":"2100-01-01T00:00:00Z"}}"#
    )
}

fn file_with(text: &str) -> (NamedTempFile, String) {
    let file = NamedTempFile::new().unwrap();
    fs::write(file.path(), text).unwrap();
    let path = file.path().display().to_string();
    (file, path)
}

/// Reads an object twice, and returns the ID of the key that signed the last request.
fn key_id(uses_instance_role: bool, variables: &[(&str, &str)]) -> Result<String, String> {
    let server = Mock::replying(vec![ok("")]);
    let bucket = open(&Options { uses_instance_role, ..server.options() }, variables);
    bucket.get("a").and_then(|_| bucket.get("a")).map_err(|error| error.to_string())?;

    let request = &server.received()[1];
    Ok(request.header("authorization").split(['=', '/']).nth(1).unwrap().to_owned())
}

#[test]
fn a_web_identity_token_is_exchanged_at_sts_once() {
    let sts = Mock::replying(vec![ok(
        "<Response xmlns='https://sts.amazonaws.com/doc/2011-06-15/'><Result><Credentials>\
         <AccessKeyId>web</AccessKeyId><SecretAccessKey>secret</SecretAccessKey>\
         <SessionToken>session</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration>\
         </Credentials></Result></Response>",
    )]);
    let (_file, path) = file_with("jwt\n");
    let variables = [
        ("AWS_ENDPOINT_URL_STS", sts.url.as_str()),
        ("AWS_ROLE_ARN", "arn:role"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", path.as_str()),
    ];
    assert_eq!(key_id(false, &variables).unwrap(), "web");

    let [request] = &sts.received()[..] else { panic!("expected one request") };
    assert!(request.body.contains("RoleArn=arn%3Arole") && request.body.ends_with("Token=jwt"));
}

#[test]
fn container_credentials_are_fetched_with_their_token_unless_there_are_static_keys() {
    let agent = Mock::replying(vec![ok(&json("container"))]);
    let (_file, path) = file_with("pod-token\n");
    let variables = [
        (CONTAINER_URI, agent.url.as_str()),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", path.as_str()),
    ];
    assert_eq!(key_id(false, &[variables, STATIC_KEYS].concat()).unwrap(), "static-id");
    assert!(agent.received().is_empty());

    assert_eq!(key_id(false, &variables).unwrap(), "container");
    assert_eq!(agent.received()[0].header("authorization"), "pod-token");
}

#[test]
fn a_credential_process_provides_keys_or_its_failure_is_reported() {
    let run = |command: &str| {
        let (_file, path) = file_with(&format!("[default]\ncredential_process = {command}\n"));
        key_id(false, &[("AWS_CONFIG_FILE", path.as_str())])
    };
    assert_eq!(run(&format!("echo '{}'", json("process"))).unwrap(), "process");
    assert!(run("false").unwrap_err().contains("credential_process: false failed"));
}

#[test]
fn an_unsupported_profile_does_not_fall_back_to_another_identity() {
    let agent = Mock::replying(vec![ok(&json("container"))]);
    let (_file, path) = file_with("[default]\nrole_arn = arn:role\nsource_profile = other\n");
    let variables = [("AWS_CONFIG_FILE", path.as_str()), (CONTAINER_URI, agent.url.as_str())];
    assert!(key_id(false, &variables).unwrap_err().contains("source_profile"));
}

#[test]
fn the_instance_role_is_used_only_if_the_option_is_set() {
    let service = Mock::replying(vec![ok("imds-token"), ok("role\n"), ok(&json("instance"))]);
    let variables = [("AWS_EC2_METADATA_SERVICE_ENDPOINT", service.url.as_str())];
    assert!(key_id(false, &variables).unwrap_err().contains("--s3-instance-role"));
    assert!(service.received().is_empty());

    assert_eq!(key_id(true, &variables).unwrap(), "instance");
    let [token, _, keys] = &service.received()[..] else { panic!("expected three requests") };
    assert_eq!(token.line, "PUT /latest/api/token");
    assert_eq!(keys.line, "GET /latest/meta-data/iam/security-credentials/role");
    assert_eq!(keys.header("x-aws-ec2-metadata-token"), "imds-token");
}

#[test]
fn keys_are_renewed_before_they_expire_and_kept_while_renewal_fails() {
    let agent = Mock::replying(vec![ok(&json("old")), ok(&json("new")), error(500, "Down")]);
    let environment = Environment::new(&[(CONTAINER_URI, agent.url.as_str())]);
    let credentials = Credentials::new(&Options::default(), environment, "us-east-1", None);

    for (seconds_left, expected, requests) in [
        (3600, Some("old"), 1),
        (301, Some("old"), 1),
        (300, Some("new"), 2),
        (200, Some("new"), 3),
        (199, Some("new"), 3),
        (0, None, 4),
    ] {
        let keys = credentials.keys(Timestamp::from_second(EXPIRY - seconds_left).unwrap()).ok();
        assert_eq!(keys.as_ref().map(|keys| keys.id.as_str()), expected, "{seconds_left}");
        assert_eq!(agent.received().len(), requests, "{seconds_left}");
    }
}

#[test]
fn keys_that_the_server_rejects_are_fetched_again() {
    let agent = Mock::replying(vec![ok(&json("old")), ok(&json("new"))]);
    let server = Mock::replying(vec![error(400, "ExpiredToken"), ok("")]);
    open(&server.options(), &[(CONTAINER_URI, agent.url.as_str())]).get("a").unwrap();

    let retry = &server.received()[1];
    assert!(retry.header("authorization").contains("Credential=new/"));
    assert_eq!(retry.header("x-amz-security-token"), "session");
}
