//! The ways in which Amazon S3, Google Cloud Storage, Cloudflare R2 and Backblaze B2 differ.

use std::assert_matches;

use super::mock::{Mock, STATIC_KEYS, error, ok, open, response};
use crate::credentials::Keys;
use crate::environment::Environment;
use crate::signature::{Headers, Signer};
use crate::urls::{encode_path, encode_query};
use crate::{Bucket, Error, Options};

fn listing(attributes: &str, content: &str) -> String {
    ok(&format!("<?xml version='1.0'?><ListBucketResult{attributes}>{content}</ListBucketResult>"))
}

fn names(bucket: &Bucket) -> Vec<String> {
    bucket.objects().unwrap().into_iter().map(|object| object.name).collect()
}

#[test]
fn the_signature_matches_the_examples_in_amazons_documentation() {
    let keys = Keys {
        id: "AKIAIOSFODNN7EXAMPLE".to_owned(),
        secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".to_owned(),
        token: None,
        expires_at: None,
    };
    let query = encode_query(&[("prefix", "J"), ("max-keys", "2")]);
    let url = format!("https://examplebucket.s3.amazonaws.com/?{query}").parse().unwrap();
    let time = "2013-05-24T00:00:00Z".parse().unwrap();
    let signer = Signer { keys: &keys, region: "us-east-1", time };

    let mut headers = Headers::new();
    signer.sign("GET", &url, &mut headers, b"");
    let signature = "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7";
    assert!(headers["authorization"].ends_with(signature), "{headers:?}");

    let path = encode_path("test$file.text");
    let url = format!("https://examplebucket.s3.amazonaws.com/{path}").parse().unwrap();
    let mut headers = Headers::from([
        ("date", "Fri, 24 May 2013 00:00:00 GMT".to_owned()),
        ("x-amz-storage-class", "REDUCED_REDUNDANCY".to_owned()),
    ]);
    signer.sign("PUT", &url, &mut headers, b"Welcome to Amazon S3.");
    let signature = "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd";
    assert!(headers["authorization"].ends_with(signature), "{headers:?}");
}

#[test]
fn amazon_gets_signed_encryption_headers_with_uploads_only() {
    let mock = Mock::replying(vec![ok("")]);
    let options = Options { kms_key_id: Some("alias/k".to_owned()), ..mock.options() };
    let bucket = open(&options, &STATIC_KEYS);
    bucket.put("a b+é", b"x").unwrap();
    bucket.get("a").unwrap();

    let [put, get] = &mock.received()[..] else { panic!("expected two requests") };
    assert_eq!(put.line, "PUT /b/p/a%20b%2B%C3%A9");
    assert_eq!(put.header("x-amz-server-side-encryption"), "aws:kms");
    assert_eq!(put.header("x-amz-server-side-encryption-aws-kms-key-id"), "alias/k");
    assert!(put.header("authorization").contains(";x-amz-server-side-encryption;"));
    assert_eq!(get.header("x-amz-server-side-encryption"), "");
}

#[test]
fn the_region_that_amazon_names_is_used_from_then_on() {
    let mock = Mock::start(|request| {
        if request.header("authorization").contains("/eu-west-1/s3/") {
            ok("x")
        } else {
            response(301, "x-amz-bucket-region: eu-west-1\r\n", "")
        }
    });
    let bucket = mock.bucket();
    bucket.get("a").unwrap();
    bucket.get("a").unwrap();
    assert_eq!(mock.received().len(), 3);
}

#[test]
fn transient_errors_are_retried_and_others_are_not() {
    for (status, code, is_retried) in [
        (409, "OperationAborted", true),
        (400, "ThrottlingException", true),
        (307, "TemporaryRedirect", true),
        (200, "InternalError", true),
        (400, "ClientDisconnect", true),
        (403, "RequestTimeTooSkewed", true),
        (403, "AccessDenied", false),
        (404, "NoSuchBucket", false),
    ] {
        let mock = Mock::replying(vec![error(status, code), listing("", "")]);
        assert_eq!(mock.bucket().objects().is_ok(), is_retried, "{code}");
    }
}

#[test]
fn an_object_that_looks_like_an_error_is_returned() {
    let mock = Mock::replying(vec![error(200, "InternalError")]);
    assert!(mock.bucket().get("a").unwrap().starts_with(b"<Error>"));
}

#[test]
fn only_reading_an_object_reports_it_as_missing() {
    let bucket = Mock::replying(vec![error(404, "NoSuchKey")]).bucket();
    assert_matches!(bucket.get("a"), Err(Error::Missing(_)));
    assert_matches!(bucket.put("a", b""), Err(Error::Failed(_)));
    assert_matches!(bucket.objects(), Err(Error::Failed(why)) if why.contains("--s3-addressing"));
}

#[test]
fn a_missing_object_does_not_hide_another_error_in_a_deletion() {
    let errors = "<Error><Code>NoSuchKey</Code></Error><Error><Code>AccessDenied</Code></Error>";
    let mock = Mock::replying(vec![ok(&format!("<DeleteResult>{errors}</DeleteResult>"))]);
    let error = mock.bucket().delete(&["a".to_owned(), "b".to_owned()]).unwrap_err();
    assert!(error.to_string().contains("AccessDenied"), "{error}");
}

#[test]
fn a_truncated_listing_without_a_token_is_an_error() {
    let mock = Mock::replying(vec![listing("", "<IsTruncated>true</IsTruncated>")]);
    assert!(mock.bucket().objects().unwrap_err().to_string().contains("truncated"));
}

#[test]
fn listings_are_read_in_googles_namespace_and_without_one() {
    let content = "<EncodingType>url</EncodingType><Contents><Key>p/a+b%2B</Key></Contents>\
                   <CommonPrefixes><Prefix>p/f/</Prefix></CommonPrefixes>";
    for namespace in [" xmlns='http://doc.s3.amazonaws.com/2006-03-01'", ""] {
        let bucket = Mock::replying(vec![listing(namespace, content)]).bucket();
        assert_eq!(names(&bucket), ["a b+"]);
        assert_eq!(bucket.folders().unwrap(), ["f"]);
    }
}

#[test]
fn a_folder_is_listed_without_its_slash_if_the_server_encodes_slashes() {
    let content = "<EncodingType>url</EncodingType>\
                   <CommonPrefixes><Prefix>p%2Ff%2F</Prefix></CommonPrefixes>";
    assert_eq!(Mock::replying(vec![listing("", content)]).bucket().folders().unwrap(), ["f"]);
}

#[test]
fn objects_at_google_are_deleted_one_at_a_time() {
    let replies =
        vec![error(400, "NotImplemented"), error(404, "NoSuchKey"), response(204, "", "")];
    let mock = Mock::replying(replies);
    let environment = Environment::new(&STATIC_KEYS);
    let bucket = Bucket::open_in("gs://b/p".as_ref(), &mock.options(), environment).unwrap();
    bucket.delete(&["a".to_owned(), "b".to_owned()]).unwrap();

    let lines: Vec<_> = mock.received().into_iter().map(|request| request.line).collect();
    assert_eq!(lines, ["POST /b/?delete=", "DELETE /b/p/a", "DELETE /b/p/b"]);
    assert_eq!(bucket.to_string(), "gs://b/p");
}

#[test]
fn r2_accepts_the_region_auto_and_its_limit_on_writes_to_one_key_is_retried() {
    let mock = Mock::replying(vec![error(429, "TooManyRequests"), ok("")]);
    let options = Options { region: Some("auto".to_owned()), ..mock.options() };
    open(&options, &STATIC_KEYS).put("a", b"x").unwrap();
    assert!(mock.received()[1].header("authorization").contains("/auto/s3/"));
}

#[test]
fn a_short_page_does_not_end_the_listing() {
    let first = "<IsTruncated>true</IsTruncated><NextContinuationToken>a/=</NextContinuationToken>";
    let second = "<Contents><Key>p/a&amp;b</Key></Contents><NextContinuationToken/>";
    let mock = Mock::replying(vec![listing("", first), listing("", second)]);
    assert_eq!(names(&mock.bucket()), ["a&b"]);
    assert!(mock.received()[1].line.contains("continuation-token=a%2F%3D"));
}

#[test]
fn backblaze_gets_only_an_md5_checksum_and_its_busy_reply_is_retried() {
    let mock = Mock::replying(vec![error(503, "ServiceUnavailable"), ok("")]);
    mock.bucket().put("a", b"").unwrap();

    let put = &mock.received()[1];
    assert_eq!(put.header("content-md5"), "1B2M2Y8AsgTpgAmY7PhCfg==");
    assert!(put.headers.keys().all(|name| !name.contains("checksum")), "{put:?}");
}
