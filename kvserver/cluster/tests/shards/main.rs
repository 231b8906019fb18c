//! Tests through the crate's public API. The lab suites and the simulation of moves are in other
//! packages of the workspace.

mod commands;
mod configs;
mod groups;
mod over_tcp;
mod servers;
