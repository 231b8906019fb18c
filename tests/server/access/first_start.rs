//! A cluster that requires authentication from its first start, logs who changes it, and rotates its secret while
//! it serves.

use std::fs;

use redis::Commands as _;

use crate::support::commands::{execute, run_at};
use crate::support::processes::{Nodes, Start, oarlock, run, run_err, run_ok, wait_for};

fn login(nodes: &Nodes, id: usize, password: &str) -> redis::Connection {
    connect(nodes, id, &format!("admin:{password}@"))
}

fn connect(nodes: &Nodes, id: usize, credentials: &str) -> redis::Connection {
    let addr = nodes.client_addr(id).replace("0.0.0.0", "127.0.0.1");
    let client = redis::Client::open(format!("redis://{credentials}{addr}")).unwrap();
    wait_for("a connection", || client.get_connection().ok())
}

#[test]
fn the_users_file_is_applied_once_before_any_client_is_served_and_changes_are_logged() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("users.acl");
    fs::write(&file, "\u{feff}# The team\r\n\r\nuser admin on >tiger ~* &* +@all \r\nuser shop on >a (~s:* +get)").unwrap();
    let args = vec!["--users-file".to_owned(), file.display().to_string()];
    let mut nodes = Nodes::start_in(dir, Start { args, ..Start::default() });
    let mut stranger = nodes.redis(3);
    wait_for("the users", || {
        (stranger.set::<_, _, ()>("k", "v").unwrap_err().code() == Some("NOAUTH")).then_some(())
    });

    let mut admin = login(&nodes, 1, "tiger");
    redis::cmd("ACL").arg(&["SETUSER", "admin", "resetpass", ">lion"]).exec(&mut admin).unwrap();
    redis::pipe().atomic().cmd("FLUSHDB").exec(&mut admin).unwrap();
    (0..20).for_each(|_| {
        redis::cmd("CONFIG").arg(&["SET", "maxmemory", "0"]).exec(&mut admin).unwrap();
    });
    redis::cmd("CONFIG").arg(&["SET", "requirepass", "lion"]).exec(&mut admin).unwrap_err();
    nodes.wait_for_bootstrap();
    let mut add = oarlock(["group", "add", "--user", "admin", "--addr", &nodes.client_addr(1)]);
    assert!(add.env("OARLOCK_PASSWORD", "lion").output().unwrap().status.success());

    (1..=3).for_each(|id| nodes.terminate(id));
    let log = nodes.log(1).text();
    let actions = [
        "has run `ACL SETUSER admin resetpass (redacted)`",
        "`FLUSHDB` on database 0",
        "`CONFIG SET",
        "asked to add a group",
    ];
    let counts = actions.map(|action| {
        log.lines()
            .filter(|line| line.contains("user admin at 127.") && line.contains(action))
            .count()
    });
    assert!(
        counts == [1, 1, 20, 1] && !log.contains("lion") && !log.contains("tiger"),
        "{counts:?}: {log}"
    );

    (1..=3).for_each(|id| nodes.start_node(id));
    login(&nodes, 2, "lion");

    nodes.kill(1);
    for (text, cause) in [
        ("\nuser admin on tiger", "line 2: Syntax error"),
        ("admin tiger", "line 1 is not of the form"),
        ("user a on >tiger +@all\nuser a off", "line 2 repeats"),
        ("user a on >tiger +gte", "line 1: Unknown command"),
        ("", "add the line `user admin on"),
        ("user a on >tiger #the admin", "put a space after its #"),
        ("user >tiger on", "line 1 has a password in place"),
    ] {
        fs::write(&file, text).unwrap();
        let error = run_err(&nodes.serve_args(1).iter().map(String::as_str).collect::<Vec<_>>());
        assert!(error.contains(cause) && !error.contains("tiger"), "{error}");
    }
}

#[test]
fn the_secret_changes_one_node_at_a_time() {
    let dir = tempfile::tempdir().unwrap();
    let files = ["secret", "other"].map(|name| dir.path().join(name).display().to_string());
    let write = |digits: [&str; 2]| {
        files
            .iter()
            .zip(digits)
            .for_each(|(file, digit)| fs::write(file, digit.repeat(64)).unwrap());
    };
    write(["a", "b"]);
    let args =
        ["--secret-file", &files[0], "--other-secret-file", &files[1]].map(str::to_owned).into();
    let mut nodes = Nodes::start_in(dir, Start { args, ..Start::default() });
    nodes.wait_for_bootstrap();

    for digits in [["b", "a"], ["b", "b"]] {
        write(digits);
        for id in 1..=3 {
            nodes.terminate(id);
            nodes.start_node(id);
            wait_for("a write at that node", || nodes.redis(id).set::<_, _, ()>("k", "v").ok());
            wait_for("health", || {
                run(&["health", "--addr", &nodes.client_addr(id)]).status.success().then_some(())
            });
        }
    }

    write(["a", "a"]);
    nodes.kill(1);
    nodes.start_node(1);
    nodes.log(1).wait_for("expected another secret");
    for id in [1, 2] {
        wait_for("advice on the secret", || {
            let said = run(&["health", "--addr", &nodes.client_addr(id)]).stdout;
            String::from_utf8_lossy(&said).contains("the same --secret-file").then_some(())
        });
    }
}

#[test]
fn an_unprotected_cluster_of_groups_is_reported_and_the_users_file_secures_it() {
    let mut nodes =
        Nodes::start_on(Some([0, 0, 0, 0].into()), tempfile::tempdir().unwrap(), Start::default());
    nodes.wait_for_bootstrap();
    let addr = nodes.client_addr(1);
    run_ok(&["group", "add", "--addr", &addr]);
    let is_open = || {
        String::from_utf8_lossy(&run(&["health", "--addr", &addr]).stdout)
            .contains("advice: The cluster is open")
    };
    wait_for("the advice", || is_open().then_some(()));

    let file = nodes.path().join("users.acl");
    fs::write(&file, "user admin on >tiger ~* &* +@all # off on Sundays").unwrap();
    nodes.add_args(&["--users-file", file.to_str().unwrap()]);
    nodes.terminate(2);
    nodes.start_node(2);
    login(&nodes, 2, "tiger");
    wait_for("the end of the advice", || (!is_open()).then_some(()));
    assert_eq!(connect(&nodes, 1, "").get::<_, ()>("k").unwrap_err().code(), Some("NOAUTH"));
}

#[test]
fn the_first_step_of_the_users_file_secures_all_groups_and_a_restart_completes_the_rest() {
    let mut nodes = Nodes::start();
    run_ok(&["group", "add", "--addr", &nodes.client_addr(1)]);
    // A crash after the first step leaves this state.
    let unfinished = format!("#{}", "0".repeat(64));
    redis::cmd("ACL").arg(&["SETUSER", "default", &unfinished]).exec(&mut nodes.redis(1)).unwrap();
    assert_eq!(connect(&nodes, 1, "").get::<_, ()>("k").unwrap_err().code(), Some("NOAUTH"));

    let file = nodes.path().join("users.acl");
    fs::write(&file, "user admin on >tiger ~* &* +@all").unwrap();
    nodes.add_args(&["--users-file", file.to_str().unwrap()]);
    nodes.kill(2);
    nodes.start_node(2);
    nodes.log(2).wait_for("created the initial users");
    let users: Vec<String> =
        redis::cmd("ACL").arg("LIST").query(&mut login(&nodes, 2, "tiger")).unwrap();
    assert!(
        users[1].starts_with("user default off") && !users[1].contains(&unfinished),
        "{users:?}"
    );
}

fn restart_with_users(nodes: &mut Nodes, id: usize, users: &str) {
    let file = nodes.path().join("users.acl");
    fs::write(&file, users).unwrap();
    nodes.add_args(&["--users-file", file.to_str().unwrap()]);
    nodes.kill(id);
    nodes.start_node(id);
    nodes.log(id).wait_for("created the initial users");
}

#[test]
fn the_rest_of_the_file_keeps_a_password_that_an_admin_has_changed() {
    let mut nodes = Nodes::start();
    run_ok(&["group", "add", "--addr", &nodes.client_addr(1)]);
    let mut redis = nodes.redis(1);
    // First give the user `default` this all-zero password hash, as a node does first when it
    // creates users from a users file. The hash marks the set of users as unfinished. A node that
    // replays its log and finds users without this mark assumes that the set is complete.
    execute(&mut redis, &format!("ACL SETUSER default #{}", "0".repeat(64)));
    execute(&mut redis, "ACL SETUSER admin on >lion ~* &* +@all");

    restart_with_users(&mut nodes, 2, "user admin on >tiger ~* &* +@all\nuser shop on >a");
    let mut redis = connect(&nodes, 2, "shop:a@");
    execute(&mut redis, "AUTH admin lion");
}

#[test]
fn the_users_file_is_applied_while_a_group_is_down() {
    let mut nodes = Nodes::start();
    nodes.leader();
    run_at(&nodes, 1, "group replicas 1");
    let holder = (1..=3).find(|id| nodes.dir_of(*id).join("group-2").exists()).unwrap();
    let other = holder % 3 + 1;
    nodes.terminate(holder);

    restart_with_users(&mut nodes, other, "user admin on >tiger ~* &* +@all");
    assert!(nodes.log(other).text().contains("may not hold yet in group 2"));
    let mut admin = login(&nodes, other, "tiger");
    nodes.start_node(holder);
    wait_for("all groups", || redis::cmd("DBSIZE").exec(&mut admin).ok());
}
