//! The program as its users run it, with Redis clients and its own tools, while nodes crash and links fail.
//!
//! The nodes and the tools are real processes of the unchanged `oarlock` executable, which run on the simulated kernel in
//! virtual time. With `OARLOCK_TIME=real`, the same tests run on the real one.
//!
//! - `backups`: `oarlock backup`, of a store that is written to; and backups on a schedule.
//! - `caching`: clients that cache values, while leaders die and slots move.
//! - `clients`: what Redis clients and the program's own commands see, at any node.
//! - `crashes`: `kill -9` of one node or all, with a writer that counts acknowledged writes.
//! - `leases`: workers that block at a node which is killed, or restarted gracefully.
//! - `discovery`: nodes with `--members`, and settings from a file or the environment.
//! - `expiry`: keys and locks that expire while leaders are killed and clocks are wrong.
//! - `failing_disks`: a sync that fails, and a log that is damaged.
//! - `full_disks`: file systems of 64 MiB that fill up under load, and are freed again.
//! - `functions`: libraries in new groups and in dumps.
//! - `gateways`: clients that notice no failure, the permissions of a gateway, and a balancer in its place.
//! - `groups`: several groups, and slots that move between them.
//! - `health`: `oarlock health`, the HTTP address, the console, the slow log, and the alert rules.
//! - `lagging`: a node that is cut off from one of several groups, or waits for a snapshot.
//! - `late_writes`: writes that a pause or a cut link has held back.
//! - `levels`: a node holds the feature level back, and the level rises when the hold is removed.
//! - `links`: the usual cluster behind proxies, which cut or slow the link between two nodes.
//! - `listeners`: clients that wait for a list or subscribe, while leaders die and slots move.
//! - `long_commands`: large and long commands of several clients, which share entries of the log.
//! - `lost_directories`: nodes that restart without their data.
//! - `members`: a broken node is replaced by a new one; a removed node cannot come back.
//! - `placement`: groups that are on some nodes only, and replicas that come and go.
//! - `restores`: the archived log, `oarlock backup list`, searches of the log, and `oarlock restore`.
//! - `room`: a store that has reached its memory limit.
//! - `saving`: `SAVE`, and the RDB file of `redis-cli --rdb`.
//! - `sentinels`: the named master and its changes, and the Sentinel address.
//! - `slow_followers`: large replies to a follower on a slow link.
//! - `verify`: `oarlock verify`, replicas that differ, and corrupt files.

mod backups;
mod caching;
mod clients;
mod crashes;
mod discovery;
mod expiry;
mod failing_disks;
mod full_disks;
mod functions;
mod gateways;
mod groups;
mod health;
mod lagging;
mod late_writes;
mod leases;
mod levels;
mod links;
mod listeners;
mod long_commands;
mod lost_directories;
mod members;
mod placement;
mod restores;
mod room;
mod saving;
mod sentinels;
mod slow_followers;
#[path = "../support/mod.rs"]
mod support;
mod verify;
