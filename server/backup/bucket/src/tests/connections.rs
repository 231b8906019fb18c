//! Where requests are sent: addressing styles, proxies and TLS.

use std::sync::Arc;
use std::time::Duration;
use std::{fs, thread};

use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;

use super::mock::{Mock, STATIC_KEYS, error, ok, open};
use crate::Options;
use crate::endpoint::{Endpoint, Scheme};
use crate::environment::Environment;
use crate::proxy::proxy_for;

/// The bucket's URL. Sends no request.
fn url(scheme: Scheme, bucket: &str, options: &Options, variables: &[(&str, &str)]) -> String {
    let environment = Environment::new(variables);
    let endpoint =
        Endpoint::new(scheme, bucket, options, &environment, &environment.config().unwrap());
    endpoint.url(&endpoint.region).map_or_default(String::from)
}

#[test]
fn the_default_endpoint_depends_on_the_scheme_and_the_region() {
    for (scheme, bucket, region, expected) in [
        (Scheme::S3, "b", "", "https://b.s3.us-east-1.amazonaws.com/"),
        (Scheme::S3, "b.c", "eu-west-1", "https://s3.eu-west-1.amazonaws.com/b.c/"),
        (Scheme::S3, "b", "cn-north-1", "https://b.s3.cn-north-1.amazonaws.com.cn/"),
        (Scheme::S3, "b", "other.invalid/", ""),
        (Scheme::Google, "b", "", "https://storage.googleapis.com/b/"),
    ] {
        assert_eq!(url(scheme, bucket, &Options::default(), &[("AWS_REGION", region)]), expected);
    }
}

#[test]
fn a_custom_endpoint_can_use_either_addressing_style() {
    let endpoint = Some("https://s3.invalid:9000".to_owned());
    let mut options = Options { endpoint, ..Options::default() };
    assert_eq!(url(Scheme::S3, "b", &options, &[]), "https://s3.invalid:9000/b/");
    options.virtual_hosted = Some(true);
    assert_eq!(url(Scheme::S3, "b", &options, &[]), "https://b.s3.invalid:9000/");
}

#[test]
fn the_aws_config_file_supplies_the_region_the_endpoint_and_the_addressing_style() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = "[default]\nregion = eu-north-1\n\
                [profile x]\nservices = own\ns3 =\n  addressing_style = virtual\n\
                [services own]\ns3 =\n  endpoint_url = http://s3.invalid\n";
    fs::write(file.path(), text).unwrap();

    let url_for = |profile: &str| {
        let variables =
            [("AWS_CONFIG_FILE", file.path().to_str().unwrap()), ("AWS_PROFILE", profile)];
        url(Scheme::S3, "b", &Options::default(), &variables)
    };
    assert_eq!(url_for(""), "https://b.s3.eu-north-1.amazonaws.com/");
    assert_eq!(url_for("x"), "http://b.s3.invalid/");
}

#[test]
fn the_addressing_style_and_the_ca_bundle_of_a_profile_do_not_apply_to_another_endpoint() {
    let (mock, _) = tls_server();
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = "[default]\nca_bundle = /nonexistent\ns3 =\n  addressing_style = virtual\n";
    fs::write(file.path(), text).unwrap();

    let variables = [("AWS_CONFIG_FILE", file.path().to_str().unwrap())];
    assert_eq!(url(Scheme::S3, "b", &mock.options(), &variables), format!("{}/b/", mock.url));
    assert_eq!(open(&mock.options(), &variables).to_string(), "s3://b/p");
}

#[test]
fn static_keys_that_amazon_has_issued_are_not_sent_to_the_endpoint_of_the_profile() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), "[default]\nendpoint_url = http://s3.invalid\n").unwrap();

    let amazon_id = format!("AKIA{}", "A".repeat(16));
    for (id, expected) in [
        (amazon_id.as_str(), "https://b.s3.us-east-1.amazonaws.com/"),
        ("AKIAIOSFODNN7EXAMPLE", "http://s3.invalid/b/"),
        ("minio", "http://s3.invalid/b/"),
    ] {
        let config = ("AWS_CONFIG_FILE", file.path().to_str().unwrap());
        let variables = [config, ("AWS_ACCESS_KEY_ID", id), STATIC_KEYS[1]];
        assert_eq!(url(Scheme::S3, "b", &Options::default(), &variables), expected);
    }
}

#[test]
fn a_server_that_rejects_the_region_of_the_profile_gets_the_default_region() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), "[default]\nregion = eu-north-1\n").unwrap();
    let config = ("AWS_CONFIG_FILE", file.path().to_str().unwrap());

    for (region, requests) in [("/eu-north-1/", 2), ("/us-east-1/", 3)] {
        let mock = Mock::start(move |request| {
            let is_right = request.header("authorization").contains(region);
            if is_right { ok("x") } else { error(400, "AuthorizationHeaderMalformed") }
        });
        let bucket = open(&mock.options(), &[config, STATIC_KEYS[0], STATIC_KEYS[1]]);
        for _ in 0..2 {
            assert_eq!(bucket.get("a").unwrap(), b"x");
        }
        assert_eq!(mock.received().len(), requests, "{region}");
    }
}

#[test]
fn a_proxy_applies_to_its_scheme_only_and_not_to_the_exceptions() {
    let environment = Environment::new(&[
        ("https_proxy", "proxy.invalid:3128"),
        ("NO_PROXY", "10.0.0.0/8, .inner.invalid,fd00::/8,192.0.2.1,198.51.*"),
    ]);
    for (url, is_proxied) in [
        ("https://s3.invalid", true),
        ("http://s3.invalid", false),
        ("https://10.1.2.3", false),
        ("https://192.0.2.1:9000", false),
        ("https://192.0.2.10", true),
        ("https://198.51.100.1", false),
        ("https://[fd00::1]", false),
        ("https://inner.invalid", false),
        ("https://s3.inner.invalid", false),
        ("https://winner.invalid", true),
    ] {
        assert_eq!(proxy_for(&url.parse().unwrap(), &environment).is_some(), is_proxied, "{url}");
    }
}

#[test]
fn an_error_names_the_proxy_but_not_its_password() {
    let server = Mock::replying(vec![ok("")]);
    let proxy = Mock::replying(vec![String::new()]);
    let address = proxy.url.replace("://", "://user:hunter2@");
    let variables = [STATIC_KEYS[0], STATIC_KEYS[1], ("http_proxy", address.as_str())];

    let error = open(&server.options(), &variables).get("a").unwrap_err().to_string();
    assert!(
        error.contains("through the proxy 127.0.0.1:") && !error.contains("hunter2"),
        "{error}"
    );
    assert!(server.received().is_empty());
}

/// Starts a server with a self-signed certificate, which is returned in PEM format.
fn tls_server() -> (Mock, String) {
    tls_server_with(&rcgen::CertificateParams::new(["own.invalid".to_owned()]).unwrap())
}

#[allow(deprecated, reason = "the provider with post-quantum key exchange needs CMake")]
fn tls_server_with(params: &rcgen::CertificateParams) -> (Mock, String) {
    let key_pair = rcgen::KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key_pair).unwrap();
    let key = PrivateKeyDer::Pkcs8(key_pair.serialize_der().into());
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key)
        .unwrap();
    (Mock::with_tls(Some(Arc::new(config)), |_| ok("x")), certificate.pem())
}

#[test]
fn a_ca_file_may_be_large_and_may_contain_a_damaged_certificate() {
    let (mock, certificate) = tls_server();
    let damaged = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let file = tempfile::NamedTempFile::new().unwrap();
    let comments = format!("{}\n", "#".repeat(1023)).repeat(5 << 10);
    fs::write(file.path(), format!("{damaged}{comments}{certificate}")).unwrap();

    let options = Options { authorities: Some(file.path().to_owned()), ..mock.options() };
    assert_eq!(open(&options, &STATIC_KEYS).get("a").unwrap(), b"x");
}

#[test]
fn an_expired_ca_file_does_not_fail_the_start_and_can_be_replaced_without_a_restart() {
    let (mock, certificate) = tls_server();
    let mut params = rcgen::CertificateParams::new(["other.invalid".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let expired = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();

    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), expired.pem()).unwrap();
    let options = Options { authorities: Some(file.path().to_owned()), ..mock.options() };
    let bucket = open(&options, &STATIC_KEYS);
    let error = bucket.get("a").unwrap_err().to_string();
    assert!(error.contains("--s3-ca"), "{error}");

    fs::write(file.path(), certificate).unwrap();
    // The file is checked for changes at most once per second.
    thread::sleep(Duration::from_secs(1));
    assert_eq!(bucket.get("a").unwrap(), b"x");
}

#[test]
fn a_certificate_outside_its_validity_period_points_to_the_clock() {
    for (from, until) in [(2000, 2001), (3000, 3001)] {
        let mut params = rcgen::CertificateParams::new(["own.invalid".to_owned()]).unwrap();
        params.not_before = rcgen::date_time_ymd(from, 1, 1);
        params.not_after = rcgen::date_time_ymd(until, 1, 1);
        let (mock, certificate) = tls_server_with(&params);

        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), certificate).unwrap();
        let options = Options { authorities: Some(file.path().to_owned()), ..mock.options() };
        let error = open(&options, &STATIC_KEYS).get("a").unwrap_err().to_string();
        assert!(error.contains("clock") && !error.contains("--s3-ca"), "{error}");
    }
}
