//! Decides when a request may work for long.
//!
//! All clients of a group wait while it executes a request. So a batch may work for long only if it
//! [takes a turn](oarlock_keyspace::Batch::takes_turn), and a group has one turn at a time. Between two
//! turns it serves every other request that has waited. A short command thus waits for one long command
//! at most, however many clients send long ones. A request that is no batch, such as a clerk's, is first
//! executed as a [trial](oarlock_keyspace::Batch::trial), and asks for a turn if it is too long for that.
//!
//! A node executes the long commands of each group of which it has a replica, and they slow each other
//! once they outnumber its cores. So the leader of the first group, which knows where the replicas are,
//! gives out the turns of all groups. Groups without a common node do not share turns. Turns change no
//! result: a node that cannot reach that leader gives out its own.
//!
//! | module | job |
//! |---|---|
//! | `hosts` | the nodes that a turn occupies |
//! | `queue` | the order of the requests that wait, and which are refused, without clock or lock |
//! | `lane` | gives out one turn at a time for each node |
//! | `keeper` | a node's lanes, and its calls to the node that gives out the turns |
//! | `gate` | keeps other writes out of the log during a turn |

pub(crate) mod gate;
pub(crate) mod hosts;
pub(crate) mod keeper;
pub(crate) mod lane;
mod queue;
