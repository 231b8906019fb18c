//! Sorted sets: the type itself, and the commands on it.

pub(crate) mod add;
mod combination;
pub(crate) mod combine;
pub(crate) mod geo;
pub(crate) mod pop;
pub(crate) mod range;
pub(crate) mod read;
pub(crate) mod remove;
mod replies;
pub(crate) mod score;
mod span;
pub(crate) mod value;

#[cfg(test)]
mod tests;
