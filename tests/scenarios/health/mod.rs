//! Health and metrics: what an operator, a probe, Prometheus and a browser see.

mod commands;
mod console;
mod faults;
mod http;
mod prometheus;
mod stop_turns;
pub(crate) mod watched;
mod wiped;
