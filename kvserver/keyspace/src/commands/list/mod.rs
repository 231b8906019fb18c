//! Lists: the type itself, and the commands on it.

pub(crate) mod edit;
pub(crate) mod pop;
pub(crate) mod push;
pub(crate) mod read;
pub(crate) mod value;

#[cfg(test)]
mod tests;
