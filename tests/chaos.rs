//! Chaos tests on real processes. Each test is one round of a fault-injection campaign, and the
//! tests run in parallel. To run such rounds for longer, use
//! `cargo run --release --bin oarlock-chaos -- --minutes 60`. The long rounds inject network faults
//! with network namespaces, if the machine supports them. The short rounds use proxies, and so run
//! on any machine.

use std::path::{Path, PathBuf};
use std::time::Duration;

use oarlock_chaos::{
    Campaign, FaultKind, Network, NetworkChoice, Start, choose, recover_from_outage,
};

const LONG: Duration = Duration::from_secs(35);
const SHORT: Duration = Duration::from_secs(15);

#[test]
fn a_cluster_survives_the_chaos_of_seed_1() {
    on_network(NetworkChoice::Auto, "a_cluster_survives_the_chaos_of_seed_1", |network| {
        run(&Campaign { round: LONG, network, ..short_round("chaos-1") });
    });
}

#[test]
fn a_cluster_survives_the_chaos_of_seed_2() {
    on_network(NetworkChoice::Auto, "a_cluster_survives_the_chaos_of_seed_2", |network| {
        run(&Campaign { seed: 2, round: LONG, network, ..short_round("chaos-2") });
    });
}

#[test]
fn a_cluster_survives_chaos_on_proxies() {
    run(&short_round("chaos-on-proxies"));
}

#[test]
fn slots_and_replicas_move_during_chaos() {
    let round = short_round("chaos-with-groups");
    run(&Campaign { nodes: Some(5), groups: true, replicas: Some(3), ..round });
}

/// The nodes must resume as soon as the network is healed. After an outage of 8 s, TCP's backoff
/// would delay the next retransmission on the open connections by another 5 s.
#[test]
#[ignore = "needs network namespaces"]
fn a_mended_network_is_used_at_once_and_not_when_tcp_tries_again() {
    let test = "a_mended_network_is_used_at_once_and_not_when_tcp_tries_again";
    on_network(NetworkChoice::Namespaces, test, |network| {
        let dir = tempfile::tempdir().expect("a directory");
        let (binary, outage) = (Path::new(env!("CARGO_BIN_EXE_oarlock")), Duration::from_secs(8));
        let took = recover_from_outage(binary, dir.path(), &network, outage).expect("it goes on");
        println!("network: {network}; went on after {took:?}");
        assert!(took < Duration::from_secs(4), "{took:?}");
    });
}

/// Calls `run` with a network of the `wanted` kind. If that requires new namespaces, the test named
/// `test` is started again in a child process under `unshare`, and `run` is called there.
fn on_network(wanted: NetworkChoice, test: &str, run: impl FnOnce(Network)) {
    match choose(wanted).expect("this machine has that network") {
        Start::Here(network) => run(network),
        Start::Again(mut command) => {
            command.args(["--exact", test, "--include-ignored", "--nocapture"]);
            let output = command.output().expect("unshare");
            let said = String::from_utf8_lossy(&output.stdout);
            println!("{said}");
            let error = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "{said}\n{error}");
            assert!(said.contains("1 passed"), "{test} is not what it is called");
        }
    }
}

/// One short round on proxies, with its files in a folder named `dir`.
fn short_round(dir: &str) -> Campaign {
    Campaign {
        binary: PathBuf::from(env!("CARGO_BIN_EXE_oarlock")),
        dir: PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(dir),
        seed: 1,
        nodes: None,
        round: SHORT,
        duration: Duration::ZERO,
        kinds: FaultKind::ALL.to_vec(),
        groups: false,
        replicas: None,
        network: Network::Proxies { why: "as this test has it".to_owned() },
    }
}

fn run(campaign: &Campaign) {
    let summary = campaign.run().expect("clusters of processes can be run here");
    println!("{summary}");
    assert!(summary.failed.is_empty(), "{summary}");
    assert!(summary.single_writes > 0, "{summary}");
    assert!(summary.jobs() > 0 && summary.messages() > 0, "{summary}");
}
