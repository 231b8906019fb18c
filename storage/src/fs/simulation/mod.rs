//! Disks for tests: a simulated disk in memory with injected faults, and the real file system with
//! a simulated power cut.

#[cfg(any(test, feature = "simulation"))]
pub(crate) mod disk;
#[cfg(any(test, feature = "power-cut"))]
pub(crate) mod power_cut;

#[cfg(test)]
pub(crate) use disk::{Fault, SimFs};
