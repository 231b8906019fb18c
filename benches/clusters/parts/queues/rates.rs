//! The rates of three nodes beside those of one Redis with `appendfsync always`.

use std::fmt::Write as _;

use super::connect;
use super::redis_benchmark::{Load, NOT_INSTALLED, compare, is_installed};
use crate::harness::nodes::Nodes;
use crate::harness::system::System;
use crate::plan::Plan;

/// Takes a lock if it is free, and releases it otherwise.
const LOCK_SCRIPT: &str = "if redis.call('set', KEYS[1], ARGV[1], 'NX', 'PX', 30000) then return 1 \
                           else return redis.call('del', KEYS[1]) end";

/// Returns the table. All clients are connected to the leader.
pub(crate) fn beside_redis(plan: &Plan) -> String {
    if !is_installed() {
        return NOT_INSTALLED.to_owned();
    }
    let oarlock = Nodes::start(System::Oarlock, 3, &plan.dir);
    let redis = Nodes::start(System::Redis, 1, &plan.dir);
    let addrs = [oarlock.addr(oarlock.leader()), redis.addr(0)];
    let [hash, _] = addrs.each_ref().map(|addr| load_script(addr));

    let versions = [System::Oarlock, System::Redis].map(|it| it.version().unwrap_or_default());
    let mut table = format!(
        "Versions: {}.\n\n| command | clients | pipeline | Oarlock, per second | Redis, per second | \
         Oarlock ÷ Redis |\n|---|---|---|---|---|---|\n",
        versions.join(", ")
    );
    for load in loads(&hash) {
        let name = load.command.split(' ').next().unwrap_or_default();
        let rates = compare(plan, [(&load, &addrs[0]), (&load, &addrs[1])]);
        _ = writeln!(table, "| `{name}` | {} | {} | {rates} |", load.clients, load.depth);
    }
    table
}

/// The loads in their order: `RPOP` takes what `LPUSH` has left, and `GET` reads what `SET` wrote.
fn loads(script_hash: &str) -> [Load; 9] {
    let element = "e".repeat(64);
    let value = "v".repeat(256);
    let single = |command: &str| Load::of_64_clients(command, 100_000);
    let pipelined = |command, count| Load { command, numbers: 2000, clients: 16, depth: 64, count };
    [
        single(&format!("LPUSH list {element}")),
        single("RPOP list"),
        single(&format!("HSET hash field:__rand_int__ {element}")),
        single("SADD set member:__rand_int__"),
        single("ZADD sorted __rand_int__ member:__rand_int__"),
        single(&format!("XADD stream * field {element}")),
        Load::of_64_clients(&format!("EVALSHA {script_hash} 1 lock:__rand_int__ owner"), 1000),
        pipelined(format!("SET key:__rand_int__ {value}"), 400_000),
        pipelined("GET key:__rand_int__".to_owned(), 1_000_000),
    ]
}

/// Loads the script at `addr`, and returns its hash.
fn load_script(addr: &str) -> String {
    let hash = redis::cmd("SCRIPT").arg("LOAD").arg(LOCK_SCRIPT).query(&mut connect(addr));
    hash.expect("the script compiles")
}
