//! The commands on keys, whatever type of value they hold.

pub(crate) mod dump;
pub(crate) mod expire;
pub(crate) mod keys;
pub(crate) mod memory;
pub(crate) mod object;
pub(crate) mod publish;
pub(crate) mod queues;
pub(crate) mod scan;
pub(crate) mod slot;
pub(crate) mod sort;

#[cfg(test)]
mod tests;
