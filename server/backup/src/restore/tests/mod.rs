//! Tests that archives of every feature level are written and restored as released.

mod digests;
mod level_three;
