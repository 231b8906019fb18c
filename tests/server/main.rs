//! The program as its users run it: real processes, real Redis clients, real crashes.
//!
//! - `processes`: the program under test, and the usual cluster of three nodes (no tests).
//! - `machine`: lets a test have the processors for its own cluster (no tests).
//! - `links`: the usual cluster behind proxies, which cut or slow the link between two nodes.
//! - `clients`: what Redis clients and the program's own commands see, at any node.
//! - `scripts`: values, exit codes, pipes and signals, as shell scripts use them.
//! - `access`: passwords and TLS, for Redis clients and for the program's own commands.
//! - `addresses`: usual and wrong spellings, names with several addresses, nodes that move.
//! - `crashes`: `kill -9` of one node or all, with a writer that counts acknowledged writes.
//! - `deliveries`: workers that block at a node which is killed, or restarted in order.
//! - `embedded`: whole nodes in the process of the test, through `oarlock::server`.
//! - `expiry`: keys and locks that expire while leaders are killed and clocks are wrong.
//! - `long_commands`: large and long commands of several clients, which share entries of the log.
//! - `crowds`: thousands of clients at once.
//! - `members`: a broken node is replaced by a new one; a removed node cannot come back.
//! - `full_disks`: file systems of 64 MiB that fill up under load, and are freed again.
//! - `injected_errors`: failing system calls, at every n-th call of each kind.
//! - `mistakes`: wrong flags, taken ports, foreign and damaged directories.
//! - `directories`: what the tools say of a directory whose node is down.
//! - `discovery`: nodes with `--members`, and settings from a file or the environment.
//! - `cluster`: `oarlock cluster`, from its start to its shutdown.
//! - `backups`: `oarlock backup`, of a store that is written to; and backups on a schedule.
//! - `backup_readers`: which other users may read backups.
//! - `restores`: the archived log, `oarlock backup list`, searches of the log, and `oarlock restore`.
//! - `buckets`: backups and the archive in S3 servers that fail, and a stand-by.
//! - `migration`: `oarlock import` and `oarlock export`.
//! - `bench`: `oarlock bench`, on a cluster, and on a store that forgets.
//! - `garbage`: arbitrary bytes on a node's ports.
//! - `gateways`: clients that notice no failure, the rights of a gateway, and a balancer in its place.
//! - `groups`: several groups, and slots that move between them.
//! - `placement`: groups that are on some nodes only, and replicas that come and go.
//! - `health`: `oarlock health`, the HTTP address, the console, the slow log, and the alert rules.
//! - `lagging`: a node that is cut off from one of several groups, or waits for a snapshot.
//! - `sentinels`: the named master and its changes, and the Sentinel address.
//! - `verify`: `oarlock verify`, replicas that differ, and files that rot.
//! - `levels`: a node holds the level back, and the cluster rises when it lets go.
//! - `listeners`: clients that wait for a list or subscribe, while leaders die and slots move.
//! - `caching`: clients that cache values, while leaders die and slots move.
//! - `evictions`: a full cache, and writers that are faster than eviction.
//! - `functions`: libraries in new groups and in dumps.
//! - `saving`: `SAVE`, and the RDB file of `redis-cli --rdb`.
//! - `lost_directories`: nodes that restart without their data.
//! - `lost_threads`: each needed thread panics, in the program and in an embedded store.
//! - `locks`: `oarlock lock`, and locks that Redis clients make of scripts.
//! - `logs`: what a node logs, and a standard error that is not read.
//! - `manual`: the examples of the README and the pages.
//! - `lab`: `oarlock lab`, on a script that acts like a test binary, and on a student's crate.

mod access;
mod addresses;
mod backlogs;
mod backup_readers;
mod backups;
mod bench;
mod buckets;
mod caching;
mod clients;
mod cluster;
mod crashes;
mod crowds;
mod deliveries;
mod directories;
mod discovery;
mod embedded;
mod evictions;
mod expiry;
mod full_disks;
mod functions;
mod garbage;
mod gateways;
mod groups;
mod health;
mod injected_errors;
mod lab;
mod lagging;
mod late_writes;
mod levels;
mod links;
mod listeners;
mod locks;
mod logs;
mod long_commands;
mod lost_directories;
mod lost_threads;
mod machine;
mod manual;
mod members;
mod memory;
mod migration;
mod mistakes;
mod placement;
mod processes;
mod restores;
mod room;
mod saving;
mod scripts;
mod sentinels;
mod verify;
