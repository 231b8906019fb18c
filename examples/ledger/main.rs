//! A replicated ledger, in which each node keeps its state in its own embedded database. Run the nodes 1, 2 and 3 in
//! three terminals, and type `alice 5` into any of them to make a deposit. Kill a node with `kill -9`, and start it
//! again: no deposit is applied twice.
//!
//! `cargo run --example ledger 1`

mod ledger;

use std::path::Path;

use ledger::{Deposit, Ledger};
use oarlock_node::{Node, PeerId, ReplicatedOptions, SiteOptions};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let id = PeerId(std::env::args().nth(1).ok_or("which node: 1, 2 or 3?")?.parse()?);
    let dir = Path::new("ledger-data").join(format!("node-{id}"));
    std::fs::create_dir_all(&dir)?;

    let members = (1..=3).map(|n| (PeerId(n), format!("127.0.0.1:{}", 7300 + n))).collect();
    let site = SiteOptions::new(id, members, dir.join("log"));
    let node =
        Node::start(&site, Ledger::open(&dir.join("ledger.redb"))?, ReplicatedOptions::default())?;

    for line in std::io::stdin().lines() {
        match line?.split_once(' ').map(|(account, amount)| (account, amount.trim().parse())) {
            Some((account, Ok(amount))) => {
                println!("{:?}", node.submit(&Deposit(account.into(), amount)));
            }
            _ => println!("{:?}", node.read(Ledger::balances)),
        }
    }
    Ok(())
}
