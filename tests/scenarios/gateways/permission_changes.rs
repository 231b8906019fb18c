//! The caches, subscribers and workers of a gateway miss nothing when the permissions of its user change.

use std::thread::sleep;
use std::time::Duration;

use redis::{Connection, FromRedisValue as _, RedisResult};

use super::as_app;
use crate::support::commands::{execute, query};
use crate::support::gateway::Gateway;
use crate::support::processes::Nodes;

/// A short wait. It is long enough for a node to send its change feed to a gateway. It is much
/// shorter than the interval at which the gateway refreshes its own user's permissions.
const MOMENT: Duration = Duration::from_millis(20);

/// Starts three nodes and a gateway, and also returns an admin connection to the cluster. The
/// gateway's user may access the keys and channels `own` and `lent`.
fn cluster() -> (Nodes, Connection, Gateway) {
    let nodes = Nodes::start();
    let mut admin = nodes.redis(nodes.leader());
    let flags = as_app(&nodes, &mut admin, "~own ~lent &own &lent +@all");
    let gateway = Gateway::to(&nodes, &flags);
    (nodes, admin, gateway)
}

fn subscriber(gateway: &Gateway, channel: &str) -> Connection {
    let mut connection = gateway.redis();
    execute(&mut connection, &format!("SUBSCRIBE {channel}"));
    connection
}

/// The text of the next message, or the keys of the next invalidation.
fn next_payload(subscriber: &mut Connection) -> RedisResult<Vec<String>> {
    let message = redis::Msg::from_owned_value(subscriber.recv_response()?).expect("a message");
    message.get_payload()
}

/// Returns two connections. One has read `key` with client tracking on, and the other is the
/// subscriber to which its invalidations are redirected.
fn cache_of(gateway: &Gateway, key: &str) -> [Connection; 2] {
    let [mut listener, mut reader] = [gateway.redis(), gateway.redis()];
    let id: u64 = query(&mut listener, "CLIENT ID").unwrap();
    execute(&mut listener, "SUBSCRIBE __redis__:invalidate");
    execute(&mut reader, &format!("CLIENT TRACKING ON REDIRECT {id}"));
    sleep(Duration::from_secs(1));
    execute(&mut reader, &format!("GET {key}"));
    [listener, reader]
}

#[virtual_time::test]
fn a_key_that_is_written_during_a_revocation_is_invalidated_at_a_gateway() {
    let (_nodes, mut admin, gateway) = cluster();
    execute(&mut admin, "ACL SETUSER app &__redis__:invalidate");
    let [mut listener, _reader] = cache_of(&gateway, "lent");

    for line in ["ACL SETUSER app resetkeys ~own", "SET lent 2", "ACL SETUSER app ~lent"] {
        execute(&mut admin, line);
        sleep(MOMENT);
    }
    assert_eq!(next_payload(&mut listener).unwrap(), ["lent"]);
}

#[virtual_time::test]
fn a_subscriber_at_a_gateway_gets_a_message_of_a_short_revocation_or_is_disconnected() {
    let (_nodes, mut admin, gateway) = cluster();
    let mut bystander = subscriber(&gateway, "own");

    // The revocation is so short that, in most rounds, it is undone before the gateway refreshes
    // its copy of the user's permissions.
    for _ in 0..5 {
        let mut affected = subscriber(&gateway, "lent");
        for line in [
            "ACL SETUSER app resetchannels &own",
            "PUBLISH lent during",
            "ACL SETUSER app &lent",
            "PUBLISH lent after",
            "PUBLISH own text",
        ] {
            execute(&mut admin, line);
            sleep(MOMENT);
        }

        match next_payload(&mut affected) {
            Ok(payload) => assert_eq!(payload, ["during"]),
            Err(error) => assert!(error.is_io_error() && !error.is_timeout(), "{error}"),
        }
        assert_eq!(next_payload(&mut bystander).unwrap(), ["text"]);
    }
}

#[virtual_time::test]
fn a_revocation_and_changes_of_other_users_leave_the_other_clients_of_a_gateway_alone() {
    let (_nodes, mut admin, gateway) = cluster();
    let mut bystander = subscriber(&gateway, "own");
    let mut affected = subscriber(&gateway, "lent");
    let mut worker = gateway.redis();
    worker
        .send_packed_command(&redis::cmd("BLPOP").arg("own").arg(0).get_packed_command())
        .unwrap();

    execute(&mut admin, "ACL SETUSER app resetchannels &own");
    for round in 0..100 {
        execute(&mut admin, &format!("ACL SETUSER other ~{round}"));
        execute(&mut admin, "PUBLISH lent withheld");
        execute(&mut admin, &format!("PUBLISH own {round}"));
        sleep(2 * MOMENT);
    }
    execute(&mut admin, "RPUSH own job");

    assert!(next_payload(&mut affected).is_err_and(|it| it.is_io_error() && !it.is_timeout()));
    for round in 0..100 {
        assert_eq!(next_payload(&mut bystander).unwrap(), [round.to_string()]);
    }
    let popped = Vec::<String>::from_redis_value(worker.recv_response().unwrap());
    assert_eq!(popped.unwrap(), ["own", "job"]);
}

#[virtual_time::test]
fn a_subscriber_at_a_gateway_is_disconnected_when_its_user_loses_the_commands_that_subscribe() {
    let (_nodes, mut admin, gateway) = cluster();
    let mut affected = subscriber(&gateway, "lent");
    execute(&mut admin, "ACL SETUSER app -subscribe -psubscribe");
    execute(&mut admin, "PUBLISH lent withheld");

    let error = next_payload(&mut affected).unwrap_err();
    assert!(error.is_io_error() && !error.is_timeout(), "{error}");
}
