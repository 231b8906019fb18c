//! The program on the real operating system, in real time: resource limits, signals, shells, names and other programs.
//!
//! A test that needs only clients, kills, pauses, cut links, wrong clocks or full disks belongs in `tests/scenarios`.
//!
//! - `scripts`: values, exit codes, pipes and signals, as shell scripts use them.
//! - `access`: passwords and TLS, for Redis clients and for the program's own commands.
//! - `addresses`: usual and wrong spellings, names with several addresses, nodes that move.
//! - `sockets`: Unix sockets, socket activation, and the handover between gateways.
//! - `embedded`: whole nodes in the process of the test, through `oarlock::server`.
//! - `crowds`: thousands of clients at once.
//! - `injected_errors`: failing system calls, at every n-th call of each kind.
//! - `mistakes`: wrong flags, taken ports, foreign and damaged directories.
//! - `directories`: what the tools say of a directory whose node is down.
//! - `cluster`: `oarlock cluster`, from its start to its shutdown.
//! - `backup_readers`: which other users may read backups.
//! - `buckets`: backups and the archive in S3 servers that fail, and a stand-by.
//! - `migration`: `oarlock import` and `oarlock export`.
//! - `bench`: `oarlock bench`, on a cluster, and on a store that forgets.
//! - `garbage`: arbitrary bytes on a node's ports.
//! - `evictions`: a full cache, and writers that are faster than eviction.
//! - `lost_threads`: each needed thread panics, in the program and in an embedded store.
//! - `locks`: `oarlock lock`, and locks that Redis clients make of scripts.
//! - `logs`: what a node logs, and a standard error that is not read.
//! - `manual`: the examples of the README and the pages.
//! - `lab`: `oarlock lab`, on a script that acts like a test binary, and on a student's crate.

mod access;
mod addresses;
mod backlogs;
mod backup_readers;
mod bench;
mod buckets;
mod cluster;
mod crowds;
mod directories;
mod embedded;
mod evictions;
mod garbage;
mod injected_errors;
mod lab;
mod locks;
mod logs;
mod lost_threads;
mod manual;
mod memory;
mod migration;
mod mistakes;
mod scripts;
mod sockets;
#[path = "../support/mod.rs"]
mod support;
