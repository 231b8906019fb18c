//! A small blocking client of S3-compatible storage: put, get, list and delete.
//!
//! Each object is uploaded in one request, so no abandoned multipart upload can use up space. The client contacts only
//! its endpoint and the configured source of credentials. It contacts the instance metadata service only if
//! [`Options::uses_instance_role`] is set. Errors never contain credentials.
//!
//! | module | job |
//! |---|---|
//! | `bucket` | the objects below one prefix |
//! | `client` | sends and retries one request |
//! | `credentials` | the credential chain |
//! | `signature` | signs a request |
//! | `urls` | parses and encodes URLs |
//! | `xml` | listings and error responses |
//! | `options`, `environment`, `endpoint` | the settings, their defaults, and the URL that results from them |
//! | `http`, `proxy`, `tls` | the connection, made with `ureq` |

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod bucket;
mod client;
mod credentials;
mod endpoint;
mod environment;
mod error;
mod http;
mod options;
mod proxy;
mod signature;
#[cfg(test)]
mod tests;
mod tls;
mod urls;
mod xml;

pub use bucket::{Bucket, Listing};
pub use error::Error;
pub use options::Options;
pub use xml::Object;
