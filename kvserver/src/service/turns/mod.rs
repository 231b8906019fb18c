//! Decides when a request may work for long.
//!
//! All clients of a group wait while it executes a request. So a batch may work for long only if it
//! [takes a turn](oarlock_keyspace::Batch::takes_turn), and a group has one turn at a time. Between two
//! turns it serves every other request that has waited. A short command thus waits for one long command
//! at most, however many clients send long ones. A request that is no batch, such as a clerk's, is first
//! executed as a [trial](oarlock_keyspace::Batch::trial), and asks for a turn if it is too long for that.
//!
//! Each node gives out the turns of the groups that it leads. Long commands slow each other once they outnumber its
//! cores, so those groups share a few *lanes*. Turns change no result.
//!
//! | module | job |
//! |---|---|
//! | `queue` | the order of the requests that wait, and which are refused, without clock or lock |
//! | `lane` | gives out the turns of one queue |
//! | `gate` | keeps other writes out of the log during a turn |

pub(crate) mod gate;
pub(crate) mod lane;
mod queue;
