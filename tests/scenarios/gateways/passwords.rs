//! The password of a gateway's user can be rotated without a restart.

use std::thread::sleep;
use std::time::{Duration, Instant};

use super::application::Application;
use super::as_app;
use crate::health::watched::{get, wait_until_ready};
use crate::support::commands::{execute, query};
use crate::support::gateway::{Gateway, addrs_of};
use crate::support::processes::{Nodes, info_number, wait_for};

const RULES: &str = "~* &* +@all -@admin";

/// Long enough for a gateway to read its password file, and to connect to the nodes again.
const RELOAD_TIME: Duration = Duration::from_secs(3);

/// Overwrites the password file that [`as_app`] has created.
fn write_password(nodes: &Nodes, text: &str) {
    std::fs::write(nodes.path().join("app.password"), text).unwrap();
}

#[virtual_time::test]
fn clients_do_not_notice_a_password_rotation_even_if_the_file_changes_first() {
    let nodes = Nodes::start();
    let mut admin = nodes.redis(nodes.leader());
    let gateway = Gateway::to(&nodes, &as_app(&nodes, &mut admin, RULES));

    Application::during(&gateway, |application| {
        // Neither an empty file nor a password that is not valid yet may close a working connection.
        for text in ["", "new-password\n"] {
            write_password(&nodes, text);
            sleep(RELOAD_TIME);
            application.wait_for_progress();
        }

        execute(&mut admin, "ACL SETUSER app >new-password");
        for id in 1..=3 {
            let line = format!("node {id} has accepted this gateway's new password");
            gateway.process.log().wait_for(&line);
        }
        execute(&mut admin, "ACL SETUSER app <app-password");
        sleep(RELOAD_TIME);
    });
}

#[virtual_time::test]
fn a_gateway_with_a_wrong_password_is_not_ready_until_its_file_is_corrected() {
    let nodes = Nodes::start();
    let mut admin = nodes.redis(nodes.leader());
    let flags = as_app(&nodes, &mut admin, RULES);
    write_password(&nodes, "mistyped\n");
    let gateway = Gateway::to(&nodes, &flags);
    let wait_until_refused = || {
        wait_for("the nodes refuse the gateway", || {
            let page = get(gateway.http_port, "/readyz");
            (page.code == 503 && page.body.contains("password")).then_some(())
        });
    };

    wait_until_refused();
    write_password(&nodes, "app-password\n");
    wait_until_ready(gateway.http_port);
    assert_eq!(query(&mut gateway.redis(), "INCR count"), Ok(1));

    execute(&mut admin, "ACL SETUSER app resetpass >new-password");
    wait_until_refused();
    write_password(&nodes, "new-password\n");
    wait_until_ready(gateway.http_port);
    assert_eq!(query(&mut gateway.redis(), "INCR count"), Ok(2));
}

/// Starts a gateway that the nodes refuse until the password file is corrected, so that it has no settings yet.
fn refused_gateway(nodes: &Nodes) -> Gateway {
    let flags = as_app(nodes, &mut nodes.redis(nodes.leader()), RULES);
    write_password(nodes, "mistyped\n");
    let gateway = Gateway::start(&addrs_of(nodes), &flags);
    sleep(RELOAD_TIME);
    gateway
}

#[virtual_time::test]
fn the_error_for_a_wrong_password_file_names_the_cause_and_the_fix() {
    let nodes = Nodes::start();
    let gateway = refused_gateway(&nodes);

    let error = query::<()>(&mut gateway.redis(), "GET a").unwrap_err();
    assert_eq!(error.code(), Some("CLUSTERDOWN"));
    for words in ["the user or the password is wrong", "--password-file"] {
        assert!(error.to_string().contains(words), "{error}");
    }
}

#[virtual_time::test]
fn a_client_that_connects_before_any_node_serves_the_gateway_keeps_its_login() {
    let nodes = Nodes::start();
    let gateway = refused_gateway(&nodes);
    let mut redis = gateway.redis();
    // A lost login aborts a transaction. Outside a transaction, it shows only in a rare race, as `NOAUTH`.
    execute(&mut redis, "MULTI");

    write_password(&nodes, "app-password\n");
    wait_until_ready(gateway.http_port);
    sleep(RELOAD_TIME);
    execute(&mut redis, "INCR count");
    assert_eq!(query(&mut redis, "EXEC"), Ok(vec![1_u64]));
}

/// Whether a new connection can log in as the gateway's user with `password`.
fn can_log_in(gateway: &Gateway, password: &str) -> bool {
    let result = query::<()>(&mut gateway.redis(), &format!("AUTH app {password}"));
    result.inspect_err(|error| assert_eq!(error.code(), Some("WRONGPASS"))).is_ok()
}

#[virtual_time::test]
fn auth_accepts_the_users_passwords_unless_clients_have_their_own() {
    let nodes = Nodes::start();
    let mut admin = nodes.redis(nodes.leader());
    let flags = as_app(&nodes, &mut admin, &format!(">second {RULES}"));
    let file = nodes.path().join("client.password");
    std::fs::write(&file, "client\n").unwrap();
    let open = Gateway::to(&nodes, &flags);
    let guarded =
        Gateway::to(&nodes, &format!("{flags} --client-password-file {}", file.display()));
    let accepted_by = |gateway: &Gateway| {
        let mut passwords = vec!["app-password", "second", "third", "client"];
        passwords.retain(|it| can_log_in(gateway, it));
        passwords
    };

    let mut early = open.redis();
    execute(&mut early, "AUTH app app-password");
    assert_eq!(accepted_by(&open), ["app-password", "second"]);
    let mut with_second = open.redis();
    execute(&mut with_second, "AUTH app second");

    // Each change takes effect at once, without a wait for the gateway's next heartbeat.
    execute(&mut admin, "ACL SETUSER app >third");
    assert!(can_log_in(&open, "third"));
    execute(&mut admin, "ACL SETUSER app <second");
    assert!(!can_log_in(&open, "second"));
    assert_eq!(accepted_by(&guarded), ["client"]);

    write_password(&nodes, "third");
    sleep(RELOAD_TIME);
    assert_eq!(accepted_by(&open), ["app-password", "third"]);

    execute(&mut admin, "ACL SETUSER app <app-password");
    assert_eq!(accepted_by(&open), ["third"]);
    assert_eq!(accepted_by(&guarded), ["client"]);
    assert_eq!(query(&mut early, "INCR count"), Ok(1));
    assert_eq!(query(&mut with_second, "INCR count"), Ok(2));
}

#[virtual_time::test]
fn each_login_of_a_pipeline_is_checked_in_order_and_a_node_counts_the_failure() {
    let nodes = Nodes::start();
    let mut admin = nodes.redis(nodes.leader());
    let gateway = Gateway::to(&nodes, &as_app(&nodes, &mut admin, &format!(">second {RULES}")));
    let mut redis = gateway.redis();

    let mut pipeline = redis::pipe();
    pipeline.cmd("INCR").arg("count");
    pipeline.cmd("HELLO").arg(&["2", "AUTH", "app", "second"]).ignore();
    pipeline.cmd("INCR").arg("count");
    assert_eq!(pipeline.query(&mut redis), Ok(vec![1_u64, 2]));

    // The result of the first check must not serve the second login.
    let mut pipeline = redis::pipe();
    pipeline.cmd("AUTH").arg(&["app", "second"]).cmd("AUTH").arg(&["app", "wrong"]);
    let error = pipeline.query::<()>(&mut redis).unwrap_err();
    assert!(format!("{error:?}").contains("WRONGPASS"), "{error:?}");

    let failures_at = |id| info_number(&mut nodes.redis(id), "acl_access_denied_auth").unwrap();
    assert_eq!((1..=3).map(failures_at).sum::<u64>(), 1);
}

#[virtual_time::test]
fn the_gateways_own_password_is_accepted_without_asking_a_node() {
    let nodes = Nodes::start();
    let mut admin = nodes.redis(nodes.leader());
    let gateway = Gateway::to(&nodes, &as_app(&nodes, &mut admin, RULES));
    wait_until_ready(gateway.http_port);

    // A node would refuse this password.
    write_password(&nodes, "not-added-yet");
    sleep(RELOAD_TIME);
    assert!(can_log_in(&gateway, "not-added-yet"));
}

#[virtual_time::test]
fn during_an_outage_auth_accepts_the_gateways_current_and_previous_password_at_once() {
    let mut nodes = Nodes::start();
    let mut admin = nodes.redis(nodes.leader());
    let flags = as_app(&nodes, &mut admin, &format!(">second >third {RULES}"));
    // An unknown password first waits for a read of the ACL, so the gateway needs the short default of `--wait`.
    let gateway = Gateway::start(&addrs_of(&nodes), &flags);
    wait_until_ready(gateway.http_port);
    execute(&mut gateway.redis(), "INCR count");
    write_password(&nodes, "second");
    sleep(RELOAD_TIME);
    for id in 1..=3 {
        nodes.terminate(id);
    }

    let began = Instant::now();
    assert!(can_log_in(&gateway, "second") && can_log_in(&gateway, "app-password"));
    assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
    assert!(!can_log_in(&gateway, "third"));
}
