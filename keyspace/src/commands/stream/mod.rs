//! Streams: the type itself, its consumer groups, and the commands on both.

pub(crate) mod claim;
pub(crate) mod edit;
pub(crate) mod groups;
pub(crate) mod id;
pub(crate) mod info;
mod lag;
pub(crate) mod pending;
pub(crate) mod range;
pub(crate) mod read;
pub(crate) mod value;
pub(crate) mod xgroup;

#[cfg(test)]
mod tests;
