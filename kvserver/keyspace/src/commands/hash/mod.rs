//! Hashes: the type itself, and the commands on it.

mod deadlines;
pub(crate) mod expire;
mod options;
pub(crate) mod read;
mod sweep;
pub(crate) mod value;
pub(crate) mod write;

#[cfg(test)]
mod tests;
