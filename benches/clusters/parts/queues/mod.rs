//! The commands that job queues are made of, compared with a Redis that syncs every write.

pub(crate) mod bullmq;
pub(crate) mod instructions;
pub(crate) mod rates;
mod redis_benchmark;
pub(super) mod turns;

use redis::Connection;

fn connect(addr: &str) -> Connection {
    let client = redis::Client::open(format!("redis://{addr}/"));
    client.and_then(|client| client.get_connection()).expect("the server listens")
}
