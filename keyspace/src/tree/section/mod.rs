//! A section of a snapshot: sorted records, which are read in place from mapped bytes or from memory.
//!
//! ```text
//! the head (`snapshot`)
//! for each block of about 1 MiB:
//!      its records, in the order of the keys (`record`)
//!      their sparse index (`index`)
//!      their filter (`filter`)
//! the directory of the blocks, and the trailer (`layout`)
//! ```
//!
//! A section is found from its trailer. Opening it reads the directory, and no record. A section of
//! [level 1 or 2](write()) is read as one block without a filter.

mod filter;
mod layout;
mod level_two;
mod reader;
mod record;
mod writer;

pub use layout::Layout;
pub use level_two::write;
pub(crate) use reader::Cursor;
pub use reader::Section;
pub use writer::SectionWriter;

#[cfg(test)]
mod tests;
