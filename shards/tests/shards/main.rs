//! The crate as its users see it. The lab suites and the simulation of moves are in the workspace's other packages.

mod configs;
mod groups;
mod over_tcp;
