//! `oarlock-shards` as the subject of the suites 4A to 5C.
//!
//! - [`service`] runs the servers, and has what both forms of the lab share.
//! - [`replicated`] has the clients of the replicated controller of 2022.
//! - [`stored`] has the controllers and the clerks of 2025.
//! - [`tap`] overhears, repeats and holds back requests.

mod replicated;
mod service;
mod stored;
mod tap;

pub(crate) use replicated::shards;
pub(crate) use service::ShardService;
pub(crate) use stored::stored_shards;
