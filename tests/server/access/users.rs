//! Users on real nodes: the permissions of tools, a restart, and a lost password.

use std::fs;
use std::process::Output;

use redis::{Commands as _, Connection};

use super::{assert_denied, assert_done};
use crate::support::processes::{Nodes, Start, oarlock, wait_for};

fn connect(nodes: &Nodes, id: usize, user_and_password: &str) -> redis::RedisResult<Connection> {
    redis::Client::open(format!("redis://{user_and_password}{}", nodes.client_addr(id)))?
        .get_connection()
}

fn run(connection: &mut Connection, line: &str) -> redis::RedisResult<redis::Value> {
    let mut words = line.split(' ');
    redis::cmd(words.next().unwrap()).arg(words.collect::<Vec<_>>()).query(connection)
}

/// Runs a tool from this machine. Each user's password is its name and `-pw`.
fn tool(nodes: &Nodes, user: Option<&str>, line: &str) -> Output {
    let mut command = oarlock(line.split(' '));
    command.env("OARLOCK_ADDR", nodes.client_addr(2)).current_dir(nodes.path());
    if let Some(user) = user {
        command.env("OARLOCK_USER", user).env("OARLOCK_PASSWORD", format!("{user}-pw"));
    }
    command.output().unwrap()
}

#[test]
fn tools_need_permissions_even_on_the_same_machine_and_no_password_is_stored() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("password").display().to_string();
    fs::write(&file, "oarlock-rescue-pw\n").unwrap();
    let args =
        ["--password-file", &file, "--rescue-password-file", &file].map(str::to_owned).into();
    let mut nodes = Nodes::start_in(dir, Start { args, ..Start::default() });
    nodes.leader();
    assert_done(&tool(&nodes, None, "group add"));

    let mut admin = connect(&nodes, 1, ":oarlock-rescue-pw@").unwrap();
    run(&mut admin, "ACL SETUSER app on >app-pw ~app:* ~lock:app +@all -@admin").unwrap();
    run(&mut admin, "ACL SETUSER keeper on >keeper-pw +oarlock|backup").unwrap();
    run(&mut admin, "ACL SETUSER default >lost <oarlock-rescue-pw").unwrap();

    let moved = format!("member move 3={}", nodes.peer_addr(3));
    for line in ["member remove 3", &moved, "group add", "group remove 2", "backup copy", "verify"]
    {
        assert_denied(&tool(&nodes, None, line), "this needs a user and its password");
        assert_denied(
            &tool(&nodes, Some("app"), line),
            "User app has no permissions to run the 'oarlock|",
        );
    }
    assert_denied(
        &tool(&nodes, Some("app"), "put other v"),
        "no permissions to access the 'other' key",
    );
    assert_denied(
        &tool(&nodes, Some("keeper"), "get app:1"),
        "no permissions to run the 'get' command",
    );
    for (user, line) in [
        (None, "status"),
        (Some("app"), "put app:1 v"),
        (Some("app"), "lock app -- true"),
        (Some("keeper"), "backup copy"),
    ] {
        assert_done(&tool(&nodes, user, line));
    }

    // A node that starts while the other nodes are down cannot apply any log entry. It must still
    // know its users.
    nodes.stop(1);
    (2..=3).for_each(|id| nodes.kill(id));
    nodes.start_node(1);
    let mut app = wait_for("the node to listen", || connect(&nodes, 1, "app:app-pw@").ok());
    assert_eq!(run(&mut app, "PING"), Ok(redis::Value::SimpleString("PONG".to_owned())));
    assert!(connect(&nodes, 1, ":oarlock-rescue-pw@").is_err());

    (2..=3).for_each(|id| nodes.start_node(id));
    nodes.leader();
    for id in 1..=3 {
        assert!(
            connect(&nodes, id, ":oarlock-rescue-pw@").is_err(),
            "node {id} took the old password"
        );
        let mut app = connect(&nodes, id, "app:app-pw@").unwrap();
        assert_eq!(app.get("app:1"), Ok("v".to_owned()));
        // The slots of these keys are in different groups.
        for key in ["k0", "k2"] {
            let script = format!("EVAL return(redis.call('get','{key}')) 1 app:{{{key}}}");
            let error = run(&mut app, &script).unwrap_err().to_string();
            assert!(error.contains("ACL failure in script"), "{error}");
        }
    }
    let mut rescuer = connect(&nodes, 3, "oarlock-rescue:oarlock-rescue-pw@").unwrap();
    run(&mut rescuer, "ACL SETUSER default resetpass >found").unwrap();

    let search = std::process::Command::new("grep")
        .args(["-rl", "-e", "app-pw", "-e", "keeper-pw"])
        .arg(nodes.path())
        .output();
    assert_eq!(String::from_utf8_lossy(&search.unwrap().stdout), "");
}
