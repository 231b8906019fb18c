//! Sets: the type itself, and the commands on it.

pub(crate) mod combine;
pub(crate) mod read;
pub(crate) mod value;
pub(crate) mod write;

#[cfg(test)]
mod tests;
