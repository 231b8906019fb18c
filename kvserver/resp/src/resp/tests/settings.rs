//! `CONFIG`, `maxmemory`, and the errors that name a limit.

use oarlock_keyspace::{Answer, OpError, VALUE_BYTES_MAX};

use super::*;

const OOM: &str = "-OOM command not allowed when used memory > 'maxmemory'.";

fn client() -> TestClient {
    TestClient::new()
}

/// A client of a store that holds `a`, `b` and `lock`, and is above its `maxmemory`.
fn client_of_full_store() -> TestClient {
    let mut client = client();
    client
        .check_dialogue("MSET a 1 b 2; SET lock me PX 500; CONFIG SET maxmemory 1 => +OK +OK +OK");
    client
}

#[virtual_time::test]
fn settings_take_the_units_and_give_the_errors_of_redis() {
    client().check_dialogue(
        "CONFIG SET maxmemory 100mb; CONFIG GET maxmemory => +OK *2 $9 maxmemory $9 104857600
         CONFIG SET MaxMemory 2K; CONFIG GET MAXMEM?RY => +OK *2 $9 maxmemory $4 2000
         CONFIG SET maxmemory 1Gb; CONFIG GET maxmemory => +OK *2 $9 maxmemory $10 1073741824
         CONFIG SET maxmemory 1.5mb => -ERR CONFIG SET failed (possibly related to argument 'maxmemory') - argument must be a memory value
         CONFIG SET maxmemory -1 => -ERR CONFIG SET failed (possibly related to argument 'maxmemory') - argument must be a memory value
         CONFIG SET maxmemory mb => -ERR CONFIG SET failed (possibly related to argument 'maxmemory') - argument must be a memory value
         CONFIG SET maxmemory 99999999999gb => -ERR CONFIG SET failed (possibly related to argument 'maxmemory') - argument must be a memory value
         CONFIG SET maxmemory 1 MAXMEMORY 2 => -ERR CONFIG SET failed (possibly related to argument 'MAXMEMORY') - duplicate parameter
         CONFIG SET maxmemory 1 odd => -ERR syntax error
         CONFIG SET maxmemory x Fly 1 => -ERR Unknown option or number of arguments for CONFIG SET - 'Fly'
         CONFIG SET databases 1 => -ERR CONFIG SET failed (possibly related to argument 'databases') - can't set immutable config
         CONFIG SET maxmemory-policy NoEviction => +OK
         CONFIG SET maxmemory-policy oldest => -ERR CONFIG SET failed (possibly related to argument 'maxmemory-policy') - argument(s) must be one of the following: noeviction, allkeys-lru, allkeys-lfu, allkeys-random, volatile-lru, volatile-lfu, volatile-random, volatile-ttl. It says which keys are deleted when the data exceeds maxmemory
         CONFIG SET script-max-steps many => -ERR CONFIG SET failed (possibly related to argument 'script-max-steps') - argument couldn't be parsed into an integer
         CONFIG SET maxmemory 5 script-max-steps -1 => -ERR CONFIG SET failed (possibly related to argument 'script-max-steps') - argument must be between 1000000 and 75000000 inclusive
         CONFIG GET maxmemory => *2 $9 maxmemory $10 1073741824
         CONFIG SET script-max-steps 2000000 maxmemory 7 => +OK
         CONFIG GET s[ac]* maxmemory => *8 $9 maxmemory $1 7 $4 save $0  $17 script-max-memory $8 67108864 $16 script-max-steps $7 2000000",
    );
}

#[virtual_time::test]
fn the_limits_of_encodings_are_accepted_and_change_nothing() {
    client().check_dialogue(
        "CONFIG SET List-max-ziplist-size 5 maxmemory 7; CONFIG GET list-max-zip* => +OK *2 $21 list-max-ziplist-size $2 -2
         CONFIG SET maxmemory 8 list-compress-depth deep => -ERR CONFIG SET failed (possibly related to argument 'list-compress-depth') - argument couldn't be parsed into an integer
         CONFIG GET maxmemory => *2 $9 maxmemory $1 7",
    );
}

#[virtual_time::test]
fn config_get_asks_the_store_for_settings_and_answers_without_it_if_need_be() {
    let mut client = client();
    client.store.state.lock().is_lagging = true;
    client
        .check_dialogue("CONFIG SET maxmemory 7; CONFIG GET maxmemory => +OK *2 $9 maxmemory $1 7");
    client.send_lines("HELLO 3");
    client.check_dialogue("CONFIG GET maxmemory => %1 $9 maxmemory $1 7");
    client.requests();
    client.check_dialogue("CONFIG GET appendonly => %1 $10 appendonly $3 yes");
    assert_eq!(client.requests(), []);

    client.fail_next(ExecuteError::Busy);
    client.check_dialogue("CONFIG GET maxmemory => %1 $9 maxmemory $1 0");
}

#[virtual_time::test]
fn a_held_level_refuses_config_set_before_the_log() {
    let mut client = TestClient::new();
    client.store.state.lock().level_obstacle = Some("node 3 is behind".to_owned());
    client.check_dialogue(
        "CONFIG SET maxmemory 7 => -ERR CONFIG SET is not available: node 3 is behind
         MULTI; CONFIG SET maxmemory 7; EXEC => +OK -ERR CONFIG SET is not available: node 3 is behind -EXECABORT Transaction discarded because of previous errors.",
    );
    assert_eq!(client.requests(), []);
}

#[virtual_time::test]
fn maxmemory_refuses_growth_and_serves_reads_deletes_and_expiry() {
    let mut client = client_of_full_store();
    for command in
        ["SET c 1", "SET a 10 XX", "INCRBY a 9", "APPEND a 1", "SETBIT a 8 1", "COPY a c"]
    {
        client.check_dialogue(&format!("{command} => {OOM}"));
    }
    let put = Op::Put { key: "c".into(), value: "10".into() };
    let answers = client.store.execute(vec![Op::Del { keys: vec!["a".into()] }, put]).unwrap();
    assert_eq!(*answers, [OpError::OutOfMemory; 2].map(Answer::Error));

    let info = client.send_lines("INFO memory errorstats");
    for line in ["used_memory:10\r", "maxmemory:1\r", "errorstat_OOM:count=6\r"] {
        assert!(info.contains(line), "{info}");
    }
    client.check_dialogue(
        "GET a => $1 1
         PEXPIRE lock 900 => :1
         DELEX lock IFEQ me => :1
         RENAME b c => +OK
         PEXPIRE c 5; DEL a; 10; SET new value => :1 :1 +OK",
    );
}

#[virtual_time::test]
fn maxmemory_refuses_a_transaction_whole_or_not_at_all() {
    client_of_full_store().check_dialogue(&format!(
        "MULTI; DEL a; SET c 10; EXEC => +OK +QUEUED +QUEUED -EXECABORT Transaction discarded because of: {}
         MULTI; DEL b; GET a; EXEC => +OK +QUEUED +QUEUED *2 :1 $1 1
         CONFIG SET maxmemory 20 => +OK
         MULTI; SETRANGE c 99 x; SET d 1; EXEC => +OK +QUEUED +QUEUED *2 :100 +OK
         SET e 1 => {OOM}",
        &OOM[1..]
    ));
}

#[virtual_time::test]
fn the_error_for_a_name_that_is_too_long_states_the_limit() {
    let name = "n".repeat(257);
    client().check_dialogue(&format!(
        "CLIENT SETNAME {name} => -ERR Client names cannot exceed 256 bytes"
    ));
}

#[virtual_time::test]
fn restore_takes_the_dump_of_the_longest_value() {
    let mut client = client();
    client.check_dialogue(&format!(
        "SETRANGE a {VALUE_BYTES_MAX} x => -ERR string exceeds maximum allowed size (proto-max-bulk-len) of 4194304 bytes
         SETRANGE a {} x => :{VALUE_BYTES_MAX}",
        VALUE_BYTES_MAX - 1
    ));

    let mut restore = b"*4\r\n$7\r\nRESTORE\r\n$1\r\nb\r\n$1\r\n0\r\n".to_vec();
    let mut dump = Vec::new();
    client.connection.feed(b"DUMP a\r\n");
    client.connection.advance(&mut dump);
    restore.extend(dump);
    assert_eq!(client.send(&restore).0, "+OK\r\n");
}

#[cfg(feature = "scripts")]
mod scripts {
    use super::*;

    #[track_caller]
    fn check_script(client: &mut TestClient, source: &str, beginning: &str) {
        let reply = client.send_lines(&format!("EVAL \"{}\" 0", source.replace('\n', "\\n")));
        assert!(reply.starts_with(beginning), "{source}: {reply}");
    }

    #[virtual_time::test]
    fn maxmemory_refuses_the_scripts_that_add_to_the_data() {
        let mut client = client_of_full_store();
        let set = "return redis.call('set', 'c', 1)";
        for (source, reply) in [
            ("return redis.call('pexpire', 'lock', 900)", ":1"),
            (set, OOM),
            (&format!("redis.call('get', 'a') {set}"), OOM),
            (&format!("redis.call('del', 'none') {set}"), OOM),
            ("#!lua\nreturn 1", ":1"),
            ("#!lua flags=no-writes\nreturn 1", ":1"),
            (&format!("#!lua flags=allow-stale,allow-oom\n{set}"), "+OK"),
        ] {
            check_script(&mut client, source, reply);
        }

        let hash = client.send_lines("SCRIPT LOAD \"#!lua\\nreturn redis.call('set', 'd', 1)\"");
        let hash = hash.split_whitespace().last().unwrap();
        client.check_dialogue(&format!("EVALSHA {hash} 0 => {OOM}"));
    }

    #[virtual_time::test]
    fn the_error_of_a_long_script_names_the_setting_that_bounds_it() {
        let mut client = client();
        let long = "local s = ('x'):rep(1e6) for i = 1, 20 do tonumber(s) end return 1";
        check_script(&mut client, long, ":1");

        client.check_dialogue("CONFIG SET script-max-steps 1000000 => +OK");
        let error = "-ERR the script exceeded its limit of steps; nothing was done. Do less in one \
                     call; the setting script-max-steps allows 1000000.";
        check_script(&mut client, long, error);
    }

    #[virtual_time::test]
    fn a_script_is_told_which_command_is_unknown_and_cannot_change_settings() {
        let mut client = client();
        let unknown = "-ERR Unknown Redis command called from script";
        for (call, error) in [
            ("'VADD', 'a'", format!("{unknown}: 'VADD'")),
            ("'object', 'fly'", format!("{unknown}: 'object fly'")),
            ("'config', 'set', 'maxmemory', 1", "-ERR This Redis command is not allowed".into()),
        ] {
            check_script(&mut client, &format!("return redis.call({call})"), &error);
        }
    }

    #[virtual_time::test]
    fn scan_in_a_script_costs_few_enough_steps_for_a_large_store() {
        let mut client = client();
        let fill = "for n = 1, 5000 do redis.call('set', 'other:' .. n, 1) end return 1";
        check_script(&mut client, fill, ":1");

        // At this cost the default steps are enough for half a million keys.
        let scan = "local began, at = os.clock(), '0'
            repeat at = redis.call('scan', at, 'match', 'mine:*')[1] until at == '0'
            return (os.clock() - began) * 25e6 / 5000";
        let reply = client.send_lines(&format!("EVAL \"{}\" 0", scan.replace('\n', " ")));
        let steps_per_key: u32 = reply[1..].trim().parse().unwrap();
        assert!((5..60).contains(&steps_per_key), "{steps_per_key} steps for each key");
    }

    #[virtual_time::test]
    fn a_script_may_change_a_large_value_often_but_the_number_of_copies_is_limited() {
        let mut client = client();
        let often = "for n = 1, 2000 do redis.call('setbit', 'a', 3e7 + n, 1) end return 1";
        check_script(&mut client, often, ":1");

        let many = "for n = 1, 40 do redis.call('setbit', n, 3e7, 1) end";
        check_script(&mut client, many, "-ERR one command or script may write or copy 134217728");
        client.check_dialogue("DBSIZE => :1");
    }
}

#[virtual_time::test]
fn config_get_tells_how_many_databases_can_be_selected() {
    client().check_dialogue(
        "CONFIG GET databases => *2 $9 databases $2 16
         SELECT 15; SELECT 16 => +OK -ERR DB index is out of range",
    );
}

#[virtual_time::test]
fn slowlog_len_counts_the_entries_up_to_their_limit() {
    client().check_dialogue(
        "CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 3 => +OK
         INCR n; INCR n; INCR n; INCR n; SLOWLOG LEN => :1 :2 :3 :4 :3
         CONFIG SET slowlog-log-slower-than -1; SLOWLOG RESET; SLOWLOG LEN => +OK +OK :0",
    );
}
