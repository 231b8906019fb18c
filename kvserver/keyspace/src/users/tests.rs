//! Tests of ACL rules: how they are parsed and shown, and what they allow.

use super::*;
use crate::bytes::Bytes;
use crate::collection::tests::TestStore;
use crate::commands::{Arguments, DATA_COMMANDS};
use crate::execute::execute;
use crate::operation::{Answer, Condition, Op, Protocol};
use crate::snapshot::tests::{decode, encode, snapshot_of};

fn words(line: &str) -> Arguments {
    line.split(' ').map(Bytes::from).collect()
}

/// Runs `ACL SETUSER` as a front end sends it, and returns the reply.
fn setuser(store: &mut TestStore, name_and_rules: &str) -> String {
    let arguments = words(&format!("ACL SETUSER {name_and_rules}"));
    match DATA_COMMANDS.resolve(&arguments).unwrap().plan(arguments, 3, Protocol::Resp2) {
        Ok(planned) => store.call(planned.op.words().unwrap()),
        Err(error) => format!("-{error}"),
    }
}

fn user_with(rules: &str) -> User {
    let mut store = TestStore::new();
    assert_eq!(setuser(&mut store, &format!("u {rules}")), "+OK", "{rules}");
    User::clone(store.keyspace.settings().users().get(b"u").unwrap())
}

/// The name of what `user` lacks for the command in `line`; empty if the user may run it.
fn lacks(user: &User, line: &str) -> String {
    let arguments = words(line);
    let denial = user.check(DATA_COMMANDS.resolve(&arguments).unwrap(), &arguments).err();
    denial.map_or_default(|denial| String::from_utf8_lossy(&denial.object).into_owned())
}

#[test]
fn the_last_rule_about_a_command_decides() {
    for (rules, line, lacking) in [
        ("+@all -@dangerous", "KEYS *", "keys"),
        ("+@all -@dangerous +keys", "KEYS *", ""),
        ("+keys -@dangerous", "KEYS *", "keys"),
        ("+@read", "GET k", ""),
        ("+@read", "SET k v", "set"),
        ("+@read", "EVAL_RO s 0", "eval_ro"),
        ("+xinfo -xinfo|groups", "XINFO STREAM k", ""),
        ("+xinfo -xinfo|groups", "XINFO GROUPS k", "xinfo|groups"),
        ("-xinfo|groups +xinfo", "XINFO GROUPS k", ""),
        ("+get|k", "GET K", ""),
        ("+get|k", "GET j", "get"),
        ("+get", "GETDEL k", "getdel"),
        ("+get nocommands", "GET k", "get"),
    ] {
        assert_eq!(lacks(&user_with(&format!("~* {rules}")), line), lacking, "{rules}: {line}");
    }
}

#[test]
fn each_key_needs_permission_for_the_way_that_the_command_uses_it() {
    let user = user_with("+@all ~both* %R~read* %W~write* &news:*");
    for (line, lacking) in [
        ("MGET both read", ""),
        ("MGET both write", "write"),
        ("EXISTS write read", ""),
        ("EXISTS other", "other"),
        ("SET write v", ""),
        ("SET write v GET", "write"),
        ("BITFIELD read GET u4 0 OVERFLOW SAT", ""),
        ("BITFIELD read GET u4 0 set u4 0 1", "read"),
        ("BITFIELD read INCRBY u4 0 1", "read"),
        ("BITFIELD write GET u4 0", "write"),
        ("MSET both read read v", "read"),
        ("LPOP write", "write"),
        ("BLPOP both read 0", "read"),
        ("COPY read write", ""),
        ("COPY write both", "write"),
        ("RENAME both write", ""),
        ("RENAME both read", "read"),
        ("LMOVE both write LEFT LEFT", ""),
        ("SUNIONSTORE both write", "write"),
        ("ZUNIONSTORE write 2 read both", ""),
        ("ZUNIONSTORE both 1 write", "write"),
        ("BITOP NOT both write", "write"),
        ("SORT read STORE write", ""),
        ("SORT both STORE read", "read"),
        ("SORT both BY nosort GET #", ""),
        ("SORT both GET other*", "other*"),
        ("XREAD COUNT 1 STREAMS both other 0 0", "other"),
        ("PUBLISH news:1 other", ""),
        ("SPUBLISH both m", "both"),
    ] {
        assert_eq!(lacks(&user, line), lacking, "{line}");
    }
}

#[test]
fn one_selector_must_allow_all_of_a_command() {
    let user = user_with("~a +get +mget (~b +mget +del)");
    assert_eq!(lacks(&user, "DEL b"), "");
    assert_eq!(lacks(&user, "DEL a"), "a");
    assert_eq!(lacks(&user, "MGET a b"), "b");
    assert_eq!(lacks(&user, "MGET b c"), "c");
}

#[cfg(feature = "scripts")]
#[test]
fn permission_checks_of_bitfield_and_sort_in_a_script_depend_on_the_feature_level() {
    use crate::level::Level;

    const NO_KEY: &str = "No permissions to access a key";
    for (level, call, expected) in [
        (Level::TWO, "'bitfield', 'r', 'get', 'u4', 0", NO_KEY),
        (Level::TWO, "'sort', 'r', 'by', 'w*'", NO_KEY),
        (Level::THREE, "'sort', 'r', 'by', 'w*', 'get', 'w*'", "BY option of SORT denied"),
        (Level::THREE, "'sort', 'r', 'get', 'w*', 'by', 'w*'", "GET option of SORT denied"),
        (Level::THREE, "'bitfield', 'r', 'get', 'u4', 0", "*1\r\n:0"),
    ] {
        let mut store = TestStore::at(level);
        setuser(&mut store, "u %R~r +@all");
        let mut op = Op::eval::<&str>(&format!("return redis.call({call})"), &[], &[]);
        store.keyspace.settings().users().get(b"u").unwrap().restrict(&mut op);

        let answers = execute(store.data(), &[op]);
        let [Answer::Reply(reply)] = &answers[..] else { panic!("{answers:?}") };
        let reply = String::from_utf8_lossy(reply);
        assert!(reply.contains(expected), "level {level}, {call}: {reply}");
    }
}

#[test]
fn a_typed_operation_needs_the_permissions_of_its_command() {
    let user = user_with("%W~w* +set +mset");
    let allows = |mut op: Op| user.authorize(&mut op).is_ok();
    let set =
        |get| Op::Set { key: "w".into(), value: "v".into(), condition: Condition::Always, get };
    assert!(allows(set(false)) && !allows(set(true)));
    assert!(!allows(Op::MSet { pairs: vec![("w".into(), "w".into()), ("k".into(), "w".into())] }));
    assert!(!allows(Op::Get { key: "w".into() }) && !allows(Op::DbSize));
    assert!(!allows(Op::Sharded { writes: true, call: "".into() }));
}

#[cfg(feature = "scripts")]
#[test]
fn a_script_may_do_only_what_its_user_may() {
    let mut store = TestStore::new();
    setuser(&mut store, "u ~mine* &mine +eval +set +publish");
    let user = User::clone(store.keyspace.settings().users().get(b"u").unwrap());
    let mut run = |script: &str| {
        let mut op = Op::eval::<&str>(script, &[], &[]);
        user.authorize(&mut op).unwrap();
        let answers =
            execute(store.data(), &[op, Op::eval::<&str>("return redis.call('dbsize')", &[], &[])]);
        let [Answer::Reply(own), Answer::Reply(other)] = &answers[..] else {
            panic!("{answers:?}")
        };
        assert_eq!(&**other, b":1\r\n", "the next script has no such limit, and one key was set");
        String::from_utf8_lossy(own).into_owned()
    };

    assert_eq!(run("return redis.call('set', 'mine', 1)"), "+OK\r\n");
    let failure = "-ERR ACL failure in script: ";
    for (call, reason) in [
        ("'set', 'theirs', 1", "No permissions to access a key"),
        ("'publish', 'theirs', 1", "No permissions to access a channel"),
        ("'flushall'", "User u has no permissions to run the 'flushall' command"),
        ("'select', 1", "User u has no permissions to run the 'select' command"),
    ] {
        let reply = run(&format!("return redis.call({call})"));
        assert!(reply.starts_with(&format!("{failure}{reason}")), "{reply}");
        assert_eq!(run(&format!("return redis.acl_check_cmd({call})")), "$-1\r\n");
    }
    assert_eq!(run("return redis.acl_check_cmd('set', 'mine', 1)"), ":1\r\n");
}

#[test]
fn no_password_reaches_the_log() {
    let plan = |line: &str| {
        let arguments = words(line);
        DATA_COMMANDS.resolve(&arguments).unwrap().plan(arguments, 5, Protocol::Resp3)
    };
    let planned = plan("ACL SETUSER u >abc <abc").unwrap();
    let hash = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    assert_eq!(planned.op.words().unwrap(), &words(&format!("ACL SETUSER u #{hash} !{hash}"))[..]);
    assert!(plan("ACL SETUSER u abc").is_err() && plan("ACL SETUSER u (>abc)").is_err());
}

#[test]
fn an_acl_change_is_atomic_and_cannot_lock_out_the_last_administrator() {
    let mut store = TestStore::new();
    for (line, reply) in [
        ("u on ~a +@nothing", "'+@nothing': Unknown command or category name in ACL"),
        ("u on <absent", "The password you are trying to remove from the user does not exist"),
        ("u on ~* ~a", "Try 'resetkeys' to start with an empty list of patterns"),
        ("u on (~a +get", "-ERR Unmatched parenthesis in acl selector starting at '(~a'."),
        ("u on #12", "contain only lowercase hexadecimal characters"),
        ("oarlock-rescue on", "is reserved"),
        ("default off", "ACL SETUSER admin on >PASSWORD ~* &* +@all"),
        ("default resetpass", "ACL SETUSER admin on >PASSWORD ~* &* +@all"),
        ("default -@admin", "ACL SETUSER admin on >PASSWORD ~* &* +@all"),
    ] {
        let found = setuser(&mut store, line);
        assert!(found.ends_with(reply), "{line}: {found}");
    }
    assert_eq!(store.keyspace.settings().changes(), 0);

    assert_eq!(setuser(&mut store, "admin on >a +acl"), "+OK");
    assert_eq!(setuser(&mut store, "default off"), "+OK");
    assert!(store.send("ACL DELUSER admin").starts_with("-ERR this would leave no user"));
    assert!(store.send("ACL DELUSER default").ends_with("cannot be removed"));
}

#[test]
fn the_size_of_a_user_and_of_all_users_is_limited() {
    let mut store = TestStore::new();
    let pattern = |len| format!("~{}", "k".repeat(len));
    assert!(setuser(&mut store, &format!("u {}", pattern(17_000))).contains("16384 bytes"));

    let mut replies =
        (0..40).map(|number| setuser(&mut store, &format!("u{number} {}", pattern(16_000))));
    assert_eq!(replies.position(|reply| reply.contains("524288 bytes")), Some(32));
    assert_eq!(store.send("ACL DELUSER u0 u0 absent"), ":1");
    assert_eq!(setuser(&mut store, &format!("u32 {}", pattern(16_000))), "+OK");
}

/// If a stored user could not be parsed again from a snapshot, no node could start.
#[test]
#[ignore = "exhaustive"]
fn users_with_any_rules_survive_a_snapshot_and_restore() {
    const RULES: &str = "on off >a >b <a nopass resetpass reset clearselectors ~ ~a ~a) ~(a ~* %R~* %W~* %R~a \
        %W~a %~a resetkeys & &a &) &* resetchannels +@all -@all +@read -@read +get -get +a|b -a +a|b|c ( ) (~a \
        +get) (+get) (~a)) (() ~ä ~\u{a0} ~\t";
    let choices: Vec<&str> = RULES.split(' ').collect();

    for seed in 0..300 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut store = TestStore::new();
        for _ in 0..20 {
            let rules: Vec<_> =
                (0..random.usize(1..4)).map(|_| *random.choice(&choices).unwrap()).collect();
            setuser(
                &mut store,
                &format!("{} {}", random.choice(["u", "(", "default"]).unwrap(), rules.join(" ")),
            );
        }
        let restored = decode(&snapshot_of(encode(&store.keyspace)));
        assert_eq!(restored.settings(), store.keyspace.settings(), "seed {seed}");
    }
}
