//! The subcommands that work on a student's own crate: `lab new`, `answer`, `show` and `grade`.
//! [`files`] has the crate's files.

pub(crate) mod answer;
mod build_crate;
pub(crate) mod files;
pub(crate) mod grade;
pub(crate) mod new;
pub(crate) mod show;
