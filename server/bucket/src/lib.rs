//! A small blocking client of S3-compatible storage: put, get, list and delete.
//!
//! `rusty-s3` signs, and `ureq` sends. Each object goes in one request, so no abandoned upload can take room. The client
//! asks only its endpoint, and no metadata service. No error has a key or a signed address in it.
//!
//! | file | job |
//! |---|---|
//! | `bucket` | the objects below one prefix |
//! | `client` | one request: its signature, its errors and its repetitions |
//! | `keys` | finds the keys anew for each request |
//! | `options` | the endpoint, the region and the authorities |

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod bucket;
mod client;
mod error;
mod keys;
mod options;

pub use bucket::{Bucket, Listing, Object};
pub use error::Error;
pub use options::Options;
