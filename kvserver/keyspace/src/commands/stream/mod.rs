//! Streams: the type itself, its consumer groups, and the commands on both.

pub(crate) mod claim;
pub(crate) mod delete;
pub(crate) mod edit;
pub(crate) mod groups;
pub(crate) mod id;
mod idle;
pub(crate) mod info;
pub(crate) mod lag;
pub(crate) mod pending;
mod portion;
pub(crate) mod range;
pub(crate) mod read;
mod references;
mod request;
pub(crate) mod value;
mod wait;
pub(crate) mod xgroup;

#[cfg(test)]
mod tests;
