//! Two minutes of chaos on real processes. The tests run a fixed list of seeds from the campaign
//! that `cargo run --release --bin oarlock-chaos -- --minutes 60` runs for any length of time. They
//! use network namespaces where the machine has them; a shorter test uses proxies, and runs
//! everywhere.

use std::path::{Path, PathBuf};
use std::time::Duration;

use oarlock_chaos::{
    Campaign, FaultKind, Network, NetworkChoice, Start, Summary, choose, recover_from_outage,
};

#[test]
fn clusters_survive_two_minutes_of_chaos() {
    on_network(NetworkChoice::Auto, "clusters_survive_two_minutes_of_chaos", |network| {
        let summary = run("chaos", network, Duration::from_secs(80), false);
        assert!(summary.rounds >= 2, "{summary}");
    });
}

#[test]
fn a_cluster_survives_chaos_on_proxies() {
    let why = "as this test has it".to_owned();
    run("chaos-on-proxies", Network::Proxies { why }, Duration::ZERO, false);
}

#[test]
fn slots_move_during_chaos() {
    let why = "as this test has it".to_owned();
    run("chaos-with-groups", Network::Proxies { why }, Duration::ZERO, true);
}

/// After an outage of 8 s, TCP would wait another 5 s before it retransmits on the connections that
/// are still open.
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

/// Runs the rest of a test on the network that `choose` picks, which may require another process.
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

fn run(dir: &str, network: Network, duration: Duration, groups: bool) -> Summary {
    let dir = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(dir);
    let summary = Campaign {
        binary: PathBuf::from(env!("CARGO_BIN_EXE_oarlock")),
        dir,
        seed: 1,
        nodes: None,
        round: Duration::from_secs(if duration.is_zero() { 15 } else { 35 }),
        duration,
        kinds: FaultKind::ALL.to_vec(),
        groups,
        network,
    }
    .run()
    .expect("clusters of processes can be run here");
    println!("{summary}");
    assert!(summary.failed.is_empty(), "{summary}");
    assert!(summary.single_writes > 0, "{summary}");
    assert!(summary.jobs() > 0 && summary.messages() > 0, "{summary}");
    summary
}
