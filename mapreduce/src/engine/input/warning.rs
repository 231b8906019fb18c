//! Warnings about input that may have been misread.

use std::fmt;
use std::path::{Path, PathBuf};

/// The input was read, but perhaps not as the user meant it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Warning {
    /// The input.
    pub path: PathBuf,
    /// The line or byte, if the warning is about one record.
    pub place: Option<String>,
    /// How the input was read, and how to have it read differently.
    pub text: String,
}

impl Warning {
    /// A warning about a whole input.
    pub(in crate::engine) fn new(path: &Path, text: impl Into<String>) -> Self {
        Self { path: path.to_owned(), place: None, text: text.into() }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.path.display())?;
        if let Some(place) = &self.place {
            write!(formatter, ", {place}")?;
        }
        write!(formatter, ": {}", self.text)
    }
}
