//! Makes and checks the backup from which an export is written. `oarlock backup`, `restore` and `log`
//! use these parts too.

mod attempt;
pub mod bucket;
pub mod groups;
mod node;

pub use self::attempt::{Attempt, for_tool};
pub use self::node::NodeArgs;
