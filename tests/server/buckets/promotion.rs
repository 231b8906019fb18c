//! The standby as a service: its start without a bucket, its probes and metrics, and `oarlock promote`.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use oarlock_processes::{PATIENCE, Process, free_addr};
use redis::Commands as _;
use rustix::process::Signal;

use super::servers::{ADDRESS, Fault, KEY_ID, Kind, Server};
use super::site::Site;
use crate::support::gateway::Gateway;
use crate::support::processes::{oarlock, run_err, run_ok, wait_for};

fn get(addr: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(addr).unwrap();
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: {addr}\r\n\r\n").as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
#[ignore = "needs garage"]
fn a_standby_waits_for_its_bucket_reports_its_state_and_is_promoted_by_the_command() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    site.write_and_wait(1);
    let id = site.nodes.new_place();
    let dir = site.nodes.dir_of(id).display().to_string();
    let addr = free_addr().to_string();

    site.server.set(Fault::Down);
    let mut command = oarlock(site.restore_args(id));
    command.args(["--follow", "--http-addr", &addr]);
    let mut standby = Process::start(&mut command, site.nodes.path().join("standby.log")).unwrap();
    standby.log().wait_for("waiting for its source");
    assert!(get(&addr, "/livez").starts_with("HTTP/1.1 200"));
    assert!(get(&addr, "/readyz").starts_with("HTTP/1.1 503"));
    assert!(run_err(&["promote", "--dir", &dir]).contains("no standby is following"));

    site.server.set(Fault::None);
    standby.log().wait_for("following: ");
    let metrics = get(&addr, "/metrics");
    for line in ["ready 1\n", "keys 1\n", "lag_seconds "] {
        assert!(metrics.contains(&format!("\noarlock_standby_{line}")), "{metrics}");
    }

    site.lose_all_machines();
    assert!(run_ok(&["promote", "--dir", &dir]).contains("promoted: 1 keys"));
    assert_eq!(standby.wait_within(PATIENCE).and_then(|status| status.code()), Some(0));
}

fn assert_refuses_writes(redis: &mut redis::Connection) {
    let error = redis.set::<_, _, ()>("late", "v").unwrap_err();
    assert_eq!(error.code(), Some("READONLY"), "{error}");
    assert!(error.to_string().contains("a standby has replaced this cluster"), "{error}");
}

/// Starts a standby, and waits until it is following. Also returns its `--dir`.
fn start_standby(site: &mut Site) -> (Process, String) {
    let id = site.nodes.new_place();
    let log = site.nodes.path().join(format!("standby-{id}.log"));
    let standby = Process::start(oarlock(site.restore_args(id)).arg("--follow"), log).unwrap();
    standby.log().wait_for("following: ");
    (standby, site.nodes.dir_of(id).display().to_string())
}

#[test]
#[ignore = "needs garage"]
fn an_old_site_that_comes_back_refuses_writes_until_the_promotion_marker_is_deleted() {
    // The nodes poll the marker once per backup period, if that is shorter than a minute.
    let mut site = Site::start(Kind::Garage, "--backup-every 10s");
    site.write_and_wait(1);
    let (_standby, dir) = start_standby(&mut site);
    site.lose_all_machines();
    assert!(run_ok(&["promote", "--dir", &dir]).contains("the old site refuses writes"));

    (1..=3).for_each(|id| site.nodes.start_node(id));
    for id in 1..=3 {
        site.nodes.log(id).wait_for("A standby was promoted to cluster");
        let mut redis = site.nodes.redis(id);
        assert_eq!(wait_for("a read", || redis.get::<_, String>(0).ok()), "v");
        assert_refuses_writes(&mut redis);
    }
    let gateway = Gateway::to(&site.nodes, "");
    wait_for("a read at the gateway", || gateway.redis().get::<_, String>(0).ok());
    assert_refuses_writes(&mut gateway.redis());
    site.wait_for_finding("writes_refused", "A standby was promoted");
    let health = site.health(1);
    let findings = health["findings"].as_array().unwrap();
    let count = |kind: &str| findings.iter().filter(|it| it["kind"] == kind).count();
    assert_eq!((count("writes_refused"), count("clients_paused")), (1, 0), "{health}");

    let fence_files = [1, 2, 3].map(|id| site.nodes.dir_of(id).join("FENCED"));
    wait_for("the fence files", || fence_files.iter().all(|it| it.exists()).then_some(()));
    site.lose_all_machines();
    site.server.set(Fault::Down);
    (1..=3).for_each(|id| site.nodes.start_node(id));
    for id in 1..=3 {
        let mut redis = site.nodes.redis(id);
        wait_for("a read during the outage", || redis.get::<_, String>(0).ok());
        assert_refuses_writes(&mut redis);
    }
    site.server.set(Fault::None);

    site.server.bucket().delete(&site.server.names("/promoted")).unwrap();
    for id in 1..=3 {
        site.nodes.log(id).wait_for("the promotion marker was deleted");
        let mut redis = site.nodes.redis(id);
        wait_for("a write", || redis.set::<_, _, ()>("resumed", "v").ok());
    }
    assert_eq!(site.nodes.redis(1).get::<_, Option<String>>("late").unwrap(), None);
    wait_for("their removal", || fence_files.iter().all(|it| !it.exists()).then_some(()));
}

#[test]
#[ignore = "needs garage"]
fn a_second_promotion_keeps_the_first_marker_and_warns() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    site.write_and_wait(1);
    let (_first, first_dir) = start_standby(&mut site);
    let (second, second_dir) = start_standby(&mut site);
    site.lose_all_machines();

    assert!(!run_ok(&["promote", "--dir", &first_dir]).contains("merged"));
    let name = site.server.names("/promoted").pop().unwrap();
    let marker = site.server.bucket().get(&name).unwrap();

    run_ok(&["promote", "--dir", &second_dir]);
    second.log().wait_for("another standby was already promoted, to cluster");
    assert_eq!(site.server.bucket().get(&name).unwrap(), marker);
}

#[test]
#[ignore = "needs garage"]
fn a_promotion_reports_that_it_has_merged_the_groups() {
    let mut site = Site::start(Kind::Garage, "--backup-every 2s");
    site.write_and_wait(1);
    let addr = site.nodes.client_addr(1);
    run_ok(&["group", "add", "--addr", &addr]);

    // A standby knows of the new group only once that has reached the bucket.
    wait_for("a promotion with two groups", || {
        let (_standby, dir) = start_standby(&mut site);
        let output = oarlock(["promote", "--drill", "--dir", &dir]).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        (text.contains("the 2 groups were merged") && text.contains("oarlock group add"))
            .then_some(())
    });
}

#[test]
#[ignore = "needs garage"]
fn the_fence_aborts_a_queued_transaction_and_ends_blocked_pops() {
    let mut site = Site::start(Kind::Garage, "--backup-every 10s");
    site.write_and_wait(1);
    let (_standby, dir) = start_standby(&mut site);
    let gateway = Gateway::to(&site.nodes, "");
    wait_for("a read at the gateway", || gateway.redis().get::<_, String>(0).ok());

    let mut transaction = site.nodes.redis(1);
    redis::cmd("MULTI").exec(&mut transaction).unwrap();
    redis::cmd("SET").arg("queued").arg("v").exec(&mut transaction).unwrap();
    let mut worker = site.nodes.redis(1);
    worker.set_read_timeout(Some(2 * PATIENCE)).unwrap();
    let pop = std::thread::spawn(move || redis::cmd("BLPOP").arg("jobs").arg(0).exec(&mut worker));
    let mut redis = site.nodes.redis(1);
    wait_for("a blocked client", || {
        let info: String = redis::cmd("INFO").arg("clients").query(&mut redis).ok()?;
        info.contains("blocked_clients:1").then_some(())
    });

    run_ok(&["promote", "--dir", &dir]);
    for id in 1..=3 {
        site.nodes.log(id).wait_for("A standby was promoted to cluster");
    }

    let error = pop.join().unwrap().unwrap_err();
    assert_eq!(error.code(), Some("READONLY"), "{error}");
    let error = redis::cmd("EXEC").exec(&mut transaction).unwrap_err();
    assert_eq!(error.code(), Some("EXECABORT"), "{error}");
    assert_eq!(transaction.get::<_, Option<String>>("queued").unwrap(), None);

    let error = redis::cmd("FLUSHALL").exec(&mut gateway.redis()).unwrap_err();
    assert_eq!(error.code(), Some("READONLY"), "{error}");
    assert_eq!(redis.get::<_, String>(0).unwrap(), "v");
}

#[test]
#[ignore = "needs garage"]
fn the_fence_stops_the_subcommands_that_write_and_not_those_that_read() {
    // A node refuses an export while it makes a scheduled backup, so none may be due. With such a long period, a restart
    // is the quickest way to make the nodes read the marker.
    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    site.write_and_wait(1);
    let (_standby, dir) = start_standby(&mut site);
    (1..=3).for_each(|id| site.nodes.terminate(id));
    run_ok(&["promote", "--dir", &dir]);
    (1..=3).for_each(|id| site.nodes.start_node(id));
    for id in 1..=3 {
        site.nodes.log(id).wait_for("A standby was promoted to cluster");
    }

    let addr = format!("--addr={}", site.nodes.client_addr(1));
    let export = site.nodes.path().join("export.rdb").display().to_string();
    let evidence = site.nodes.path().join("has-run");
    run_ok(&["export", &addr, &export]);
    let writes: [&[&str]; 4] = [
        &["import", &addr, &export, "--replace"],
        &["put", &addr, "0", "late"],
        &["append", &addr, "0", "late"],
        &["lock", &addr, "nightly", "--", "touch", &evidence.display().to_string()],
    ];
    for words in writes {
        let output = oarlock(words).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{words:?}: {error}");
        assert!(error.contains("a standby has replaced this cluster"), "{words:?}: {error}");
    }
    assert!(!evidence.exists(), "the command ran without its lock");
    assert_eq!(run_ok(&["get", &addr, "0"]).trim(), "v");
}

#[test]
#[ignore = "needs garage"]
fn an_error_page_in_place_of_the_promotion_marker_does_not_fence_a_cluster() {
    let site = Site::start(Kind::Garage, "--backup-every 2s");
    let owner = wait_for("the owner object", || site.server.names("/.owner").pop());
    let marker = owner.replace("/.owner", "/promoted");
    site.server.bucket().put(&marker, b"<html>Down for maintenance</html>").unwrap();

    // Each node polls the marker once per backup period.
    std::thread::sleep(Duration::from_secs(6));
    for id in 1..=3 {
        site.nodes.redis(id).set::<_, _, ()>("accepted", "v").unwrap();
    }
}

#[test]
#[ignore = "needs garage"]
fn a_drill_and_a_signal_leave_no_promotion_marker() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    site.write_and_wait(1);
    let (_drilled, dir) = start_standby(&mut site);
    assert!(run_ok(&["promote", "--drill", "--dir", &dir]).contains("promoted: 1 keys"));

    let (mut signalled, _) = start_standby(&mut site);
    signalled.signal(Signal::TERM);
    assert_eq!(signalled.wait_within(PATIENCE).and_then(|status| status.code()), Some(0));
    assert!(site.server.names("/promoted").is_empty());
}

#[test]
#[ignore = "needs garage"]
fn a_closed_terminal_does_not_promote_a_standby() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d");
    site.write_and_wait(1);
    let id = site.nodes.new_place();
    let log = site.nodes.path().join("standby.log");
    let mut standby = Process::start(oarlock(site.restore_args(id)).arg("--follow"), log).unwrap();
    standby.log().wait_for("following: ");

    standby.signal(Signal::HUP);
    // The standby survives the signal if this test runs under `nohup`.
    let code = standby.wait_within(Duration::from_secs(5)).and_then(|status| status.code());
    assert_eq!(code, None, "{}", standby.log().text());
    assert_eq!(site.nodes.dir_of(id).read_dir().map_or(0, Iterator::count), 0);
}

#[test]
#[ignore = "needs garage"]
fn a_standby_with_a_wrong_key_exits_instead_of_waiting() {
    let server = Server::start(Kind::Garage);
    let dir = tempfile::tempdir().unwrap();
    let keys = dir.path().join("keys");
    std::fs::write(&keys, format!("aws_access_key_id = {KEY_ID}\naws_secret_access_key = wrong\n"))
        .unwrap();
    let mut command = oarlock(["restore", ADDRESS, "--follow"]);
    command.args(server.flags().iter().filter(|flag| flag.starts_with("--s3-endpoint")));
    command.arg("--s3-keys-file").arg(keys).arg("--dir").arg(dir.path().join("node"));

    let mut standby = Process::start(&mut command, dir.path().join("standby.log")).unwrap();
    assert_eq!(standby.wait_within(PATIENCE).and_then(|status| status.code()), Some(1));
    assert!(standby.log().text().contains("cannot list"), "{}", standby.log().text());
}

#[test]
fn a_standby_refuses_a_directory_with_data_without_waiting_for_its_bucket() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("data"), "").unwrap();
    let endpoint = format!("http://{}", free_addr());
    let mut command =
        oarlock(["restore", "s3://shop/oarlock", "--follow", "--s3-endpoint", &endpoint]);
    command.env("AWS_ACCESS_KEY_ID", "reader").env("AWS_SECRET_ACCESS_KEY", "secret");
    command.arg("--dir").arg(dir.path());

    let mut standby = Process::start(&mut command, dir.path().join("standby.log")).unwrap();
    assert_eq!(standby.wait_within(PATIENCE).and_then(|status| status.code()), Some(1));
    assert!(standby.log().text().contains("is not empty"));
}
