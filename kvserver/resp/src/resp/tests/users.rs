//! Users, their passwords and permissions, and a node whose copy of the ACL is stale.

use super::port::{Port, exchange, read_all};
use super::*;

const NOAUTH: &str = "-NOAUTH Authentication required.\r\n";

/// A client of a store at the highest level, with all permissions.
fn admin_with(options: RespOptions) -> TestClient {
    TestClient::with(options)
}

fn admin() -> TestClient {
    admin_with(RespOptions::default())
}

impl TestClient {
    /// Another client of the same node.
    fn beside(&self) -> Self {
        let front = Arc::clone(&self.front);
        Self { store: Arc::clone(&self.store), connection: front.connect().unwrap(), front }
    }

    /// A client of a node that has just started, and has applied no entry yet.
    fn at_restarted_node(&self) -> Self {
        let mut state = self.store.state.lock();
        state.is_lagging = true;
        state.catching_up = Some(Vec::new());
        drop(state);
        let front = FrontEnd::new(Arc::clone(&self.store) as _, RespOptions::default());
        Self { store: Arc::clone(&self.store), connection: front.connect().unwrap(), front }
    }
}

#[virtual_time::test]
fn a_users_permissions_also_apply_in_transactions() {
    let mut admin = admin();
    admin.check_dialogue("ACL SETUSER app on >a ~app:* +@all -@dangerous; SET secret 1 => +OK +OK");
    admin.beside().check_dialogue(
        "AUTH app b => -WRONGPASS invalid username-password pair or user is disabled.
         AUTH app a; ACL WHOAMI => +OK $3 app
         SET app:1 v; GET secret; GET app:1 => +OK -NOPERM No permissions to access a key $1 v
         FLUSHALL => -NOPERM User app has no permissions to run the 'flushall' command
         ACL SETUSER app ~* => -NOPERM User app has no permissions to run the 'acl|setuser' command
         WATCH secret => -NOPERM No permissions to access a key
         MULTI; DEL app:1; DEL secret; EXEC => +OK +QUEUED -NOPERM No permissions to access a key -EXECABORT Transaction discarded because of previous errors.
         RESET; EXISTS app:1 secret => +RESET :2",
    );

    let log = admin.send_lines("ACL LOG 1").replace("\r\n", " ");
    assert!(
        log.contains("reason $3 key $7 context $5 multi $6 object $6 secret $8 username $3 app"),
        "{log}"
    );
    admin.check_dialogue(
        "ACL DRYRUN app GET secret => $54 User app has no permissions to access the 'secret' key
         ACL SETUSER app +gte => -ERR Error in ACL SETUSER modifier '+gte': Unknown command or category name in ACL
         ACL SETUSER app -shutdown -@geo +oarlock|backup; ACL USERS => +OK *2 $3 app $7 default",
    );
}

#[cfg(feature = "scripts")]
#[virtual_time::test]
fn a_script_is_restricted_even_if_its_user_loses_a_permission_before_exec() {
    let mut admin = admin();
    let mut app = admin.beside();
    admin.check_dialogue("ACL SETUSER app on >a ~* &* +@all => +OK");
    app.send_lines("AUTH app a\nMULTI\nEVAL \"return redis.call('flushall')\" 0");
    admin.check_dialogue("ACL SETUSER app -flushall; SET k v => +OK +OK");
    assert!(app.send_lines("EXEC").contains("ACL failure in script"));
    assert!(
        app.send_lines("EVAL \"return redis.call('flushall')\" 0")
            .contains("ACL failure in script")
    );

    app.check_dialogue("MULTI; DEL k => +OK +QUEUED");
    admin.check_dialogue("ACL SETUSER app -del => +OK");
    app.check_dialogue(
        "EXEC; GET k => -EXECABORT Transaction discarded because of previous errors. $1 v",
    );
}

#[virtual_time::test]
fn a_password_is_changed_without_an_error() {
    let mut admin =
        admin_with(RespOptions { password: Some("file".into()), ..RespOptions::default() });
    let mut old = admin.beside();
    old.check_dialogue("AUTH file => +OK");
    admin.check_dialogue(
        "AUTH file; ACL SETUSER default >new; AUTH new; AUTH file => +OK +OK +OK +OK",
    );
    admin.check_dialogue("ACL SETUSER default <file; AUTH file => +OK -WRONGPASS invalid username-password pair or user is disabled.");
    old.check_dialogue("SET k v => +OK");

    // The node's password stays in force if the store has none.
    admin.check_dialogue("ACL SETUSER default nopass => +OK");
    assert_eq!(admin.beside().send_lines("GET k\nAUTH file"), format!("{NOAUTH}+OK\r\n"));
}

#[virtual_time::test]
fn a_deleted_user_loses_its_connections_even_if_its_name_is_used_again() {
    let mut admin = admin();
    let mut app = admin.beside();
    admin.check_dialogue("ACL SETUSER app on >a ~* +@all => +OK");
    app.check_dialogue("AUTH app a => +OK");
    admin.check_dialogue("ACL DELUSER app; ACL SETUSER app on >b ~* +@all => :1 +OK");
    assert_eq!(app.send(b"SET k v\r\n"), (String::new(), Flow::Close));
}

#[virtual_time::test]
fn subscribers_and_blocked_clients_get_nothing_after_their_permission_is_revoked() {
    let port = Port::with_event_loops(2);
    let mut admin = port.connect();
    exchange(&mut admin, "ACL SETUSER app on nopass ~jobs &news +@all\r\n", "+OK\r\n");
    let mut subscriber = port.connect();
    let denied = "+OK\r\n-NOPERM No permissions to access a channel\r\n";
    exchange(&mut subscriber, "AUTH app a\r\nPSUBSCRIBE new?\r\n", denied);
    exchange(
        &mut subscriber,
        "SUBSCRIBE news\r\n",
        "*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n",
    );
    let mut worker = port.connect();
    exchange(&mut worker, "AUTH app a\r\nBLPOP jobs 0\r\n", "+OK\r\n");
    port.wait_for_info("blocked_clients", |count| count == 1);

    exchange(&mut admin, "ACL SETUSER app resetkeys resetchannels\r\n", "+OK\r\n");
    exchange(&mut admin, "PUBLISH news m\r\nRPUSH jobs j\r\n", ":1\r\n:1\r\n");
    assert_eq!(read_all(subscriber) + &read_all(worker), "");
    exchange(&mut admin, "LLEN jobs\r\n", ":1\r\n");
}

#[virtual_time::test]
fn a_node_that_has_not_applied_the_acl_admits_no_client() {
    let mut admin = admin();
    admin.check_dialogue(
        "ACL SETUSER admin on >a ~* +@all; ACL SETUSER default off; SET k v => +OK +OK +OK",
    );

    assert_eq!(admin.at_restarted_node().send_lines("GET k\nCLIENT LIST"), NOAUTH.repeat(2));
    admin.at_restarted_node().check_dialogue("AUTH admin a; GET k => +OK $1 v");

    // Without a leader a correct password is not reported as wrong, and no data command is let
    // through.
    let mut client = admin.at_restarted_node();
    admin.store.state.lock().has_no_leader = true;
    admin.requests();
    for line in [
        "AUTH admin a",
        "ACL LIST",
        "DEL k",
        "MULTI\nDEL k\nEXEC",
        "CLIENT REPLY OFF\nDEL k\nCLIENT REPLY ON\nDEL k",
    ] {
        admin.fail_next(ExecuteError::NoLeader { reason: "none".into() });
        assert!(client.send_lines(line).contains("-CLUSTERDOWN"), "{line}");
    }
    assert_eq!(admin.requests(), []);
    assert_eq!(client.send_lines("PING\nGET k"), format!("+PONG\r\n{NOAUTH}"));
}

#[virtual_time::test]
fn a_lagging_follower_accepts_a_new_password_and_a_new_permission_at_once() {
    let mut admin = admin();
    let lagging = FrontEnd::new(Arc::clone(&admin.store) as _, RespOptions::default());
    let mut app =
        TestClient { connection: lagging.connect().unwrap(), front: lagging, ..admin.beside() };
    admin.store.state.lock().is_lagging = true;
    admin.store.state.lock().catching_up = Some(Vec::new());

    admin.check_dialogue("ACL SETUSER app on >a ~* => +OK");
    app.check_dialogue("AUTH app a => +OK");
    admin.check_dialogue("ACL SETUSER app +get => +OK");
    app.check_dialogue("GET k => $-1");

    // The node that has answered a change applies it to the very next command.
    admin.check_dialogue("AUTH app a => +OK");
    admin.beside().check_dialogue("ACL SETUSER app -get => +OK");
    admin.check_dialogue("GET k => -NOPERM User app has no permissions to run the 'get' command");
}

/// A read of the ACL waits while group 1 runs a slow command, so it must not be needed without a reason.
#[virtual_time::test]
fn only_a_change_of_users_that_may_have_taken_effect_makes_other_clients_read_the_acl() {
    let unknown_result = ExecuteError::UnknownResult { id: None, term: 7 };
    for (is_postponed, error, requests) in [
        (false, ExecuteError::Busy, &[1][..]),
        (true, ExecuteError::Busy, &[1]),
        (false, unknown_result, &[1, 1]),
    ] {
        let mut admin = admin();
        let mut other = admin.beside();
        admin.store.state.lock().catching_up = Some(Vec::new());
        admin.store.state.lock().needs_slow_slot = is_postponed;
        admin.fail_next(error.clone());
        assert!(admin.send_lines("ACL SETUSER app on").starts_with('-'));

        other.check_dialogue("GET k => $-1");
        assert_eq!(other.requests(), requests, "{error:?}, postponed: {is_postponed}");
    }
}

#[virtual_time::test]
fn a_queued_change_of_users_makes_other_clients_read_the_acl_only_after_its_exec() {
    for (lines, requests) in [
        ("MULTI\nACL SETUSER app on\nDISCARD\nGET k", &[1][..]),
        ("SET other v\nMULTI\nACL SETUSER app on", &[1]),
        ("MULTI\nACL SETUSER app on\nGET k\nEXEC", &[1, 1]),
        ("SET other v\nMULTI\nacl deluser app\nEXEC", &[1, 1]),
    ] {
        let mut admin = admin();
        let mut other = admin.beside();
        admin.store.state.lock().catching_up = Some(Vec::new());
        admin.send_lines(lines);

        admin.requests();
        other.check_dialogue("GET k => $-1");
        assert_eq!(other.requests(), requests, "{lines}");
    }
}

#[virtual_time::test]
fn a_replica_that_does_not_catch_up_has_a_bounded_number_of_waits() {
    let mut admin = admin();
    admin.store.state.lock().catching_up = Some(Vec::new());
    for _ in 0..100 {
        admin.check_dialogue("ACL SETUSER app on => +OK");
    }
    let waiting = admin.store.state.lock().catching_up.replace(Vec::new()).unwrap();
    assert_eq!(waiting.len(), 16);

    // A replica that stops may drop the callbacks without calling them.
    drop(waiting);
    admin.check_dialogue("GET k => $-1");
    assert_eq!(admin.store.state.lock().catching_up.as_ref().unwrap().len(), 1);
}

#[virtual_time::test]
fn a_node_catches_up_with_its_changes_of_users_without_waiting_for_a_command() {
    let mut admin = admin();
    let mut other = admin.beside();
    admin.store.state.lock().catching_up = Some(Vec::new());
    admin.check_dialogue("ACL SETUSER first on => +OK");
    admin.check_dialogue("ACL SETUSER second on => +OK");

    // The first catch-up began before the second change, so it does not cover that change.
    // A store may complete the catch-ups in any order, and while it holds a lock of its own.
    let mut store = admin.store.state.lock();
    let waiting = store.catching_up.take().unwrap();
    assert_eq!(waiting.len(), 2);
    waiting.into_iter().rev().for_each(|done| done(Ok(())));
    drop(store);

    admin.requests();
    other.check_dialogue("GET k => $-1");
    assert_eq!(other.requests(), [1]);
}
