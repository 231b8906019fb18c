//! The two values at the bottom of Lua's stack: the table of globals, and the error handler for scripts. They have the
//! same stack indexes in every image (saved copy of Lua's heap). This module also implements that error handler.

use crate::library;
use crate::vm::calls::Return;
use crate::vm::stack::{self, Item, Stack};

// Indexes into the Lua stack of an image. The script's function lies above these two values.
pub(crate) const GLOBALS: i32 = 1;
pub(crate) const ERROR_HANDLER: i32 = 2;

// Indexes into the list that `locate_error` makes of an error.
pub(crate) const ERROR_TEXT: i64 = 1;
pub(crate) const ERROR_POSITION: i64 = 2;

/// The error handler of a run. Turns an uncaught error into a list of the error's text and, if
/// known, its position in the source.
pub(crate) fn locate_error(lua: &mut Stack<'_>) -> stack::Result<Return> {
    let text = match lua.item(1) {
        Item::Table => match lua.push_field(1, Item::String(b"err"))? {
            Item::String(text) => text.to_vec(),
            _ => b"ERR unknown error".to_vec(),
        },
        _ => [b"ERR ", &*library::base::plain_text(lua, 1)?].concat(),
    };

    lua.push(Item::Table)?;
    lua.push(Item::String(&text))?;
    lua.set_element(-2, ERROR_TEXT)?;

    // Report the innermost position in the script itself. Skip library functions, which have no position, and the
    // default comparator that `table.sort` compiles internally.
    let is_hidden = |source: &str| source == "sort" && lua.rules().follows_redis_in_edge_cases;
    let mut positions = (1..=3).filter_map(|level| lua.position(level));
    if let Some((source, line)) = positions.find(|(source, _)| !is_hidden(source)) {
        lua.push(Item::String(format!("{source}:{line}").as_bytes()))?;
        lua.set_element(-2, ERROR_POSITION)?;
    }
    Ok(Return::Values(1))
}
