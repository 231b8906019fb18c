//! A section of a snapshot file, in a format like that of an SST file: sorted records, which are read in place from a
//! memory mapping or a buffer.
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
//! A section is located from its trailer. Opening it reads the directory, but no record. A section of [feature level 1
//! or 2](write()) is read as one block without a filter.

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
