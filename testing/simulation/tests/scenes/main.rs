//! Scripted scenes: a simulated cluster gets one chosen fault, and must react in a given way.
//!
//! The invariants of the cluster simulation are checked throughout. `OARLOCK_SIM_SEEDS=n` runs the
//! scenes of broken links and stalled disks with n seeds each.

mod bootstrap;
mod broken_links;
mod common;
mod high_latency;
mod stalled_disks;
