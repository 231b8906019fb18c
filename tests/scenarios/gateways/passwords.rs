//! The password of a gateway's user can be rotated without a restart.

use std::thread::sleep;
use std::time::Duration;

use super::application::Application;
use super::as_app;
use crate::health::watched::{get, wait_until_ready};
use crate::support::commands::{execute, query};
use crate::support::gateway::{Gateway, addrs_of};
use crate::support::processes::{Nodes, wait_for};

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
fn auth_accepts_the_current_and_the_previous_password_unless_clients_have_their_own() {
    let nodes = Nodes::start();
    let mut admin = nodes.redis(nodes.leader());
    let flags = as_app(&nodes, &mut admin, &format!(">second >third {RULES}"));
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
    assert_eq!(accepted_by(&open), ["app-password"]);

    for (password, accepted) in
        [("second", ["app-password", "second"]), ("third", ["second", "third"])]
    {
        write_password(&nodes, password);
        sleep(RELOAD_TIME);
        assert_eq!(accepted_by(&open), accepted);
        assert_eq!(accepted_by(&guarded), ["client"]);
    }

    execute(&mut admin, "ACL SETUSER app <app-password <second");
    sleep(RELOAD_TIME);
    assert_eq!(accepted_by(&open), ["second", "third"]);
    assert_eq!(query(&mut early, "INCR count"), Ok(1));
}
