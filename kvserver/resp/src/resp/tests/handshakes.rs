//! Commands about connections, and commands that describe the node.

use super::*;

#[track_caller]
fn check(lines: &str, replies: &str) {
    assert_eq!(TestClient::new().send_lines(lines), replies, "{lines}");
}

const HELLO_3: &str = concat!(
    "%7\r\n$6\r\nserver\r\n$5\r\nredis\r\n$7\r\nversion\r\n$5\r\n7.4.0\r\n$5\r\nproto\r\n:3\r\n",
    "$2\r\nid\r\n:1\r\n$4\r\nmode\r\n$10\r\nstandalone\r\n$4\r\nrole\r\n$6\r\nmaster\r\n",
    "$7\r\nmodules\r\n*0\r\n"
);

#[virtual_time::test]
fn hello_chooses_the_version() {
    check("HELLO 3\nGET k", &format!("{HELLO_3}_\r\n"));
    check(
        "GET k\nHELLO 3\nGET k\nHELLO 2\nGET k",
        &format!(
            "$-1\r\n{HELLO_3}_\r\n{}$-1\r\n",
            HELLO_3.replace("%7", "*14").replace(":3", ":2")
        ),
    );
    check("HELLO 4", "-NOPROTO unsupported protocol version\r\n");
    check("HELLO x", "-ERR Protocol version is not an integer or out of range\r\n");
    check("HELLO 3 WHAT", "-ERR Syntax error in HELLO option 'WHAT'\r\n");
    check("HELLO 3 SETNAME me\nCLIENT GETNAME", &format!("{HELLO_3}$2\r\nme\r\n"));
    let mut client = TestClient::new();
    assert_eq!(
        client.send_lines("AUTH default any"),
        "+OK\r\n",
        "where no password is set, any is accepted"
    );
    assert!(client.send_lines("HELLO 3 AUTH default any").starts_with('%'));
    assert!(client.send_lines("AUTH other any").starts_with("-WRONGPASS"));
    let no_password = TestClient::new().send_lines("AUTH secret");
    assert!(no_password.starts_with("-ERR AUTH <password> called without"), "{no_password}");
}

#[virtual_time::test]
fn password_is_needed_for_all_commands_but_auth() {
    let options = RespOptions { password: Some("secret".to_owned()), ..RespOptions::default() };
    let mut client = TestClient::with(options);
    assert_eq!(client.send_lines("GET k"), "-NOAUTH Authentication required.\r\n");
    assert!(client.send_lines("HELLO 3").starts_with("-NOAUTH HELLO"));
    for wrong in
        ["AUTH Secret", "AUTH secre", "AUTH secretx", "AUTH other secret", "HELLO 3 AUTH default x"]
    {
        assert!(client.send_lines(wrong).starts_with("-WRONGPASS"), "{wrong}");
    }
    assert_eq!(client.send_lines("AUTH default secret\nGET k"), "+OK\r\n$-1\r\n");
    let long = format!("*2\r\n$4\r\nECHO\r\n$20000\r\n{}\r\n", "x".repeat(20_000));
    assert!(client.send(long.as_bytes()).0.starts_with("$20000\r\nxxx"));
    assert_eq!(client.send_lines("RESET\nGET k"), "+RESET\r\n-NOAUTH Authentication required.\r\n");
    assert_eq!(client.send_lines("HELLO 3 AUTH default secret\nGET k").matches('_').count(), 1);
    assert_eq!(client.send_lines("RESET"), "+RESET\r\n");
    let long = format!("AUTH {}", "x".repeat(20_000));
    let bytes = format!("*2\r\n$4\r\nAUTH\r\n$20000\r\n{long}\r\n");
    assert_eq!(client.send(bytes.as_bytes()).1, Flow::Close, "small limits before authentication");
}

#[virtual_time::test]
fn connection_commands_reply_as_in_redis() {
    check("PING\nPING hello\nECHO you", "+PONG\r\n$5\r\nhello\r\n$3\r\nyou\r\n");
    check("SELECT 15\nSELECT 16", "+OK\r\n-ERR DB index is out of range\r\n");
    check("READONLY\nREADWRITE\nASKING", "+OK\r\n+OK\r\n+OK\r\n");
    check("WAIT 2 0", ":1\r\n");
    check("ROLE", "*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n");
    check(
        "CONFIG GET save appendonly",
        "*4\r\n$10\r\nappendonly\r\n$3\r\nyes\r\n$4\r\nsave\r\n$0\r\n\r\n",
    );
    check("CONFIG GET nothing", "*0\r\n");
    check("RAFT ADD x", "-ERR unknown subcommand 'ADD'. Try RAFT HELP.\r\n");
    assert!(TestClient::new().send_lines("TIME").starts_with("*2\r\n$10\r\n"));
    assert!(TestClient::new().send_lines("RAFT STATUS").contains("leader:n3\n"));
    let (reply, flow) = TestClient::new().send(b"QUIT\r\nPING\r\n");
    assert_eq!((reply.as_str(), flow), ("+OK\r\n", Flow::Close));
}

#[virtual_time::test]
fn client_subcommands_reply_as_in_redis() {
    check(
        "CLIENT ID\nCLIENT GETNAME\nCLIENT SETNAME me\nCLIENT GETNAME",
        ":1\r\n$-1\r\n+OK\r\n$2\r\nme\r\n",
    );
    check("CLIENT SETINFO LIB-NAME redis-py\nCLIENT SETINFO lib-ver 8.1", "+OK\r\n+OK\r\n");
    check(
        "CLIENT SETINFO LIB-NAME \"a b\"",
        "-ERR lib-name cannot contain spaces, newlines or special characters.\r\n",
    );
    check(
        "CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type none\nCLIENT NO-EVICT on",
        "+OK\r\n+OK\r\n",
    );
    check("CLIENT NONSENSE", "-ERR unknown subcommand 'NONSENSE'. Try CLIENT HELP.\r\n");
    check("CLIENT KILL", "-ERR wrong number of arguments for 'client|kill' command\r\n");
    check("CLIENT KILL ID 7", ":0\r\n");
    let mut client = TestClient::new();
    client.send_lines("CLIENT SETINFO LIB-NAME lib\nMULTI");
    let list = client.send_lines("DISCARD\nCLIENT LIST");
    assert!(list.contains("id=1 ") && list.contains("lib-name=lib "), "{list}");
    let (reply, flow) = client.send(b"CLIENT KILL ID 1 SKIPME no\r\n");
    assert_eq!((reply.as_str(), flow), (":1\r\n", Flow::Close));
}

#[virtual_time::test]
fn replies_can_be_turned_off() {
    check("CLIENT REPLY SKIP\nSET k 1\nGET k", "$1\r\n1\r\n");
    check(
        "CLIENT REPLY OFF\nSET k 1\nGET\nMULTI\nINCR k\nEXEC\nCLIENT REPLY ON\nGET k",
        "+OK\r\n$1\r\n2\r\n",
    );
}

#[virtual_time::test]
fn errors_are_counted_and_handshakes_have_none() {
    let mut client = TestClient::new();
    client.send_lines("HELLO 3\nCLIENT SETINFO LIB-NAME x\nCLIENT MAINT_NOTIFICATIONS ON\nSET k v");
    assert!(client.send_lines("INFO stats").contains("total_error_replies:0\r\n"));
    client.send_lines("NONSENSE\nINCR k\nMULTI\nINCR k\nEXEC");
    assert!(client.send_lines("INFO stats").contains("total_error_replies:3\r\n"));
}

#[virtual_time::test]
fn info_returns_the_requested_sections() {
    let mut client = TestClient::new();
    client.send_lines("MSET a 1 b 2");
    let info = client.send_lines("INFO");
    for line in [
        "# Server\r\nredis_version:7.4.0\r\n",
        "loading:0\r\n",
        "role:master\r\n",
        "cluster_enabled:1\r\ncluster_has_leader:1\r\n",
        "cluster_disk_write_usec:250\r\n",
        "raft_role:follower\r\n",
        "db0:keys=2,expires=0,avg_ttl=0\r\n",
        "connected_clients:1\r\n",
        "used_memory:4\r\n",
    ] {
        assert!(info.contains(line), "{line} in {info}");
    }
    let replication = client.send_lines("INFO replication");
    assert!(replication.contains("role:master") && !replication.contains("# Server"));
    assert_eq!(client.send_lines("INFO nothing"), "$0\r\n\r\n");
    assert!(
        client.send_lines("HELLO 3\nINFO server").contains("\r\ntxt:# Server"),
        "a verbatim string"
    );
}

#[virtual_time::test]
fn command_describes_the_command_table() {
    let mut client = TestClient::new();
    assert!(client.send_lines("COMMAND COUNT")[1..].trim().parse::<u32>().unwrap() > 80);
    let row = client.send_lines("COMMAND INFO get nothing");
    let expected = "*2\r\n*10\r\n$3\r\nget\r\n:2\r\n*2\r\n+readonly\r\n+fast\r\n:1\r\n:1\r\n:1\r\n";
    assert!(row.starts_with(expected), "{row}");
    assert!(row.contains("*3\r\n+@read\r\n+@string\r\n+@fast\r\n*0\r\n*1\r\n"), "{row}");
    assert!(row.contains("*2\r\n+RO\r\n+access\r\n") && row.ends_with("*0\r\n$-1\r\n"), "{row}");
    let docs = client.send_lines("COMMAND DOCS ping");
    assert!(docs.starts_with("*2\r\n$4\r\nping\r\n*6\r\n$7\r\nsummary\r\n"), "{docs}");
    assert_eq!(client.send_lines("COMMAND GETKEYS MSET a 1 b 2"), "*2\r\n$1\r\na\r\n$1\r\nb\r\n");
    assert_eq!(
        client.send_lines("COMMAND GETKEYS PING"),
        "-ERR The command has no key arguments\r\n"
    );
    let all = client.send_lines("COMMAND");
    assert!(all.matches("*10\r\n").count() > 60);
}

#[virtual_time::test]
fn members_are_shown_as_a_redis_cluster() {
    let mut client = TestClient::new();
    let slots = client.send_lines("CLUSTER SLOTS");
    let leader = "*4\r\n$8\r\n10.0.0.3\r\n:6379\r\n$40\r\n0000000000000000000000000000000000000003\r\n*0\r\n";
    assert!(slots.starts_with(&format!("*1\r\n*5\r\n:0\r\n:16383\r\n{leader}")), "{slots}");
    let nodes = client.send_lines("CLUSTER NODES");
    assert!(nodes.contains("10.0.0.3:6379@6379 master - 0 0 7 connected 0-16383\n"), "{nodes}");
    assert!(nodes.contains("10.0.0.2:6379@6379 myself,slave 0000"), "{nodes}");
    assert!(client.send_lines("CLUSTER INFO").contains("cluster_state:ok"));
    assert_eq!(client.send_lines("CLUSTER KEYSLOT foo"), ":12182\r\n");
    assert_eq!(client.send_lines("CLUSTER MYID"), format!("$40\r\n{:040x}\r\n", 2));
    assert!(client.send_lines("CLUSTER SHARDS").contains("$6\r\nhealth\r\n$6\r\nonline\r\n"));
}

#[virtual_time::test]
fn a_front_end_without_other_nodes_names_itself_as_the_master_while_it_has_a_leader() {
    let mut client = TestClient::new();
    client.check_dialogue(
        "SENTINEL get-master-addr-by-name any => *2 $8 10.0.0.2 $4 6379
         SENTINEL REPLICAS any => *0",
    );
    let masters = client.send_lines("SENTINEL MASTERS").replace("\r\n", " ");
    assert!(masters.contains("mymaster $2 ip $8 10.0.0.2") && masters.contains("flags $6 master"));
    let others = client.send_lines("SENTINEL SENTINELS any");
    assert!(others.starts_with("*2") && others.contains("10.0.0.1") && others.contains("10.0.0.3"));

    client.store.state.lock().has_no_leader = true;
    client.check_dialogue("SENTINEL get-master-addr-by-name any => *-1");
    assert!(client.send_lines("SENTINEL MASTERS").contains("s_down,o_down,master"));
    assert!(client.send_lines("SENTINEL MASTER any").starts_with("-MASTERDOWN "));
}

#[test]
fn a_sentinel_that_listens_on_all_addresses_names_the_one_that_its_client_has_reached() {
    let port = port::Port::with_one_event_loop();
    port.store.state.lock().listens_on_all = true;
    let question = "SENTINEL GET-MASTER-ADDR-BY-NAME any\r\n";
    port::exchange(&mut port.connect(), question, "*2\r\n$9\r\n127.0.0.1\r\n");
}

#[virtual_time::test]
fn a_node_without_a_leader_gives_all_slots_to_another_node() {
    let mut client = TestClient::new();
    client.store.state.lock().has_no_leader = true;
    let slots = client.send_lines("CLUSTER SLOTS").replace("\r\n", " ");
    let master = slots.strip_prefix("*1 *5 :0 :16383 *4 $8 10.0.0.");
    assert!(master.is_some_and(|it| it.starts_with(['1', '3'])), "{slots}");
}

#[virtual_time::test]
fn a_node_that_stops_gives_a_blocked_client_no_error() {
    let mut client = TestClient::new();
    client.fail_next(ExecuteError::Stopped);
    assert_eq!(client.send(b"PING\r\nBRPOP jobs 1\r\n"), ("+PONG\r\n".to_owned(), Flow::Close));
}

#[virtual_time::test]
fn number_of_clients_is_limited() {
    let client = TestClient::with(RespOptions { clients_max: 2, ..RespOptions::default() });
    let second = client.front.connect().unwrap();
    assert!(client.front.connect().is_none());
    drop(second);
    assert!(client.front.connect().is_some());
}

#[virtual_time::test]
fn invalid_client_commands_disconnect_no_client() {
    for (command, error) in [
        ("CLIENT KILL SKIPME maybe", "syntax error"),
        ("CLIENT KILL SKIPME no TYPE foo", "Unknown client type 'foo'"),
        ("CLIENT KILL ID 0", "client-id should be greater than 0"),
        ("CLIENT KILL SKIPME no USER me", "No such user 'me'"),
        ("CLIENT KILL SKIPME no ID", "syntax error"),
        ("CLIENT KILL SKIPME no MAXAGE x", "maxage is not an integer or out of range"),
        ("CLIENT LIST TYPE foo", "Unknown client type 'foo'"),
        ("CLIENT NO-EVICT foo", "syntax error"),
        ("CLIENT NO-TOUCH foo", "syntax error"),
        ("CLIENT REPLY foo", "syntax error"),
        ("CLIENT SETINFO foo bar", "Unrecognized option 'foo'"),
    ] {
        check(&format!("{command}\nPING"), &format!("-ERR {error}\r\n+PONG\r\n"));
    }
    check("CLIENT KILL TYPE pubsub SKIPME no\nCLIENT KILL MAXAGE 1000 SKIPME no", ":0\r\n:0\r\n");
}

#[virtual_time::test]
fn client_list_shows_the_command_that_asks() {
    let list = TestClient::new().send_lines("CLIENT LIST");
    assert!(list.contains(" qbuf=13 ") && list.contains(" cmd=client|list "), "{list}");
}

#[virtual_time::test]
fn wait_checks_its_arguments() {
    let not_an_integer = "value is not an integer or out of range";
    let expected = format!(
        "-ERR {not_an_integer}\r\n-ERR timeout is not an integer or out of range\r\n-ERR timeout is negative\r\n"
    );
    check("WAIT x 0\nWAIT 0 x\nWAIT 0 -1", &expected);
}

#[virtual_time::test]
fn commands_are_listed_by_pattern_and_category() {
    check("COMMAND LIST FILTERBY PATTERN GET?E*", "*2\r\n$6\r\ngetdel\r\n$6\r\ngetset\r\n");
    check("COMMAND LIST FILTERBY PATTERN config|re*t", "*1\r\n$16\r\nconfig|resetstat\r\n");
    check("COMMAND LIST FILTERBY MODULE any\nCOMMAND LIST FILTERBY ACLCAT none", "*0\r\n*0\r\n");
    let strings = TestClient::new().send_lines("COMMAND LIST FILTERBY ACLCAT STRING");
    assert!(strings.contains("\r\nappend\r\n") && !strings.contains("\r\ndel\r\n"), "{strings}");
    for wrong in ["FILTERBY", "FILTERBY PATTERN", "FILTERBY what x", "x"] {
        check(&format!("COMMAND LIST {wrong}"), "-ERR syntax error\r\n");
    }
    check(
        "COMMAND GETKEYSANDFLAGS SET k v",
        "*1\r\n*2\r\n$1\r\nk\r\n*4\r\n+RW\r\n+access\r\n+update\r\n+variable_flags\r\n",
    );
    let help = TestClient::new().send_lines("CONFIG HELP");
    assert!(help.contains("+CONFIG <subcommand> ") && help.contains("+RESETSTAT\r\n"), "{help}");
}

#[virtual_time::test]
fn commands_and_errors_are_counted_until_the_counters_are_reset() {
    let mut client = TestClient::new();
    client.send_lines("SET k v\nSET k v\nINCR k\nGET\nMULTI\nGET k\nEXEC\nCLIENT ID");
    let stats = client.send_lines("INFO commandstats errorstats stats");
    for line in ["cmdstat_set:calls=2,", "cmdstat_get:calls=1,", "cmdstat_client|id:calls=1,"] {
        assert!(stats.contains(line), "{line} in {stats}");
    }
    assert!(stats.contains(",rejected_calls=1,failed_calls=0\r\n"), "GET without a key: {stats}");
    assert!(stats.contains(",rejected_calls=0,failed_calls=1\r\n"), "INCR of a text: {stats}");
    assert!(stats.contains("errorstat_ERR:count=2\r\n"), "{stats}");
    assert!(stats.contains("total_commands_processed:7\r\n"), "{stats}");
    assert_eq!(client.send_lines("CONFIG RESETSTAT"), "+OK\r\n");
    let stats = client.send_lines("INFO commandstats errorstats stats");
    assert!(!stats.contains("cmdstat_set") && !stats.contains("errorstat_ERR"), "{stats}");
    assert!(stats.contains("total_error_replies:0\r\n"), "{stats}");
}

#[virtual_time::test]
fn info_has_the_sections_that_monitoring_tools_ask_for() {
    let mut client = TestClient::new();
    let cpu = client.send_lines("INFO cpu");
    assert!(cpu.contains("# CPU\r\nused_cpu_sys:") && cpu.contains("used_cpu_user:"), "{cpu}");
    let persistence = client.send_lines("INFO persistence");
    assert!(persistence.contains("rdb_last_bgsave_status:ok\r\n"), "{persistence}");
    assert!(persistence.contains("aof_last_write_status:ok\r\n"), "{persistence}");
    assert!(!client.send_lines("INFO").contains("# Commandstats"));
    assert!(
        client.send_lines("INFO everything").contains("# Commandstats\r\ncmdstat_info:calls=3,")
    );
}

#[virtual_time::test]
fn a_store_of_several_groups_shows_one_master_on_request_and_keeps_their_rules() {
    let mut client = TestClient::new();
    client.store.state.lock().has_two_groups = true;
    let masters =
        |client: &mut TestClient| client.send_lines("CLUSTER NODES").matches("master").count();
    assert_eq!(masters(&mut client), 3);

    client.front.show_one_master();
    assert_eq!(masters(&mut client), 1);
    assert!(client.send_lines("CLUSTER SLOTS").starts_with("*1\r\n*5\r\n:0\r\n:16383\r\n"));
    assert!(client.send_lines("SELECT 1").starts_with("-ERR"));
}
