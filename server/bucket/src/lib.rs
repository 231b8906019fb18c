//! A small blocking client of S3-compatible storage: put, get, list and delete.
//!
//! `rusty-s3` signs the requests, and `ureq` sends them. Each object is uploaded in one request, so no abandoned
//! multipart upload can use up space. The client contacts only its endpoint, and never a metadata service. Errors never
//! contain credentials or a signed URL.
//!
//! | file | job |
//! |---|---|
//! | `bucket` | the objects below one prefix |
//! | `client` | signs, sends and retries one request |
//! | `keys` | looks up the credentials for each request |
//! | `options` | the endpoint, the region and the certificate authorities |

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod bucket;
mod client;
mod error;
mod keys;
mod options;

pub use bucket::{Bucket, Listing, Object};
pub use error::Error;
pub use options::Options;
