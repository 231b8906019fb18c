//! The clients of a simulated cluster, and the code by which nodes serve them.

mod administrator;
mod clerk;
mod expiry;
mod service;
mod upgrade;
mod waiters;
mod workers;
