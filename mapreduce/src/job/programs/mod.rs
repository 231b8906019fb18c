//! The programs that the tasks of a job run.
//!
//! - `program`: the trait that workers call.
//! - `application`: map and reduce functions in Rust.
//! - `index`: the built-in inverted index.
//! - `commands`: map and reduce as shell commands.

mod application;
mod commands;
mod index;
mod program;

pub use application::{Application, Emit, Input, Values, program};
pub use commands::{
    Attached, CommandProgram, Commands, FieldRange, KeyFormat, Streaming, Variable, files_used_by,
    surroundings_of,
};
pub use index::Index;
pub use program::{Failure, Mapped, Part, Program, Records, TakeRecord};
