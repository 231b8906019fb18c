//! Gateways are not trusted. A custom program with a gateway's credential gets no more access than a Redis
//! client with that credential.
//!
//! The tests make a gateway's calls by hand, so they also pin the released wire format of those calls.

use std::assert_matches;
use std::sync::Arc;

use oarlock_kvserver::resp::Protocol;
use oarlock_kvserver::{Answer, Batch, ClientId, KvCall, KvReply, LeaseUpdate, Op, Request};
use oarlock_rpc::tcp::{Credentials, EndOptions, TcpEnd};
use oarlock_rpc::{End as _, Method, codec};
use redis::{Commands as _, FromRedisValue as _};

use super::as_app;
use crate::support::commands::{execute, query, run_at};
use crate::support::gateway::{Gateway, addrs_of};
use crate::support::processes::{Nodes, redis_at, wait_for};

/// The password hash of `admin`. Its bytes are printable text, so that the tests can search replies
/// for a leak of the hash.
const ADMIN_HASH: &[u8; 32] = b"HASH-OF-THE-ADMIN-OF-THIS-STORE!";

/// A program that has the password of `app`.
struct Impostor(Arc<TcpEnd>);

impl Impostor {
    fn at(nodes: &Nodes, id: usize) -> Self {
        let mut options = EndOptions::gateway(nodes.client_addr(id), u64::MAX);
        options.credentials = Some(Credentials::new("app", "app-password"));
        Self(Arc::new(TcpEnd::connect(options).unwrap()))
    }

    fn call(&self, method: &'static str, args: &[u8]) -> Vec<u8> {
        wait_for(method, || self.0.call(Method::urgent(method), args.to_vec()).wait())
    }

    /// The report for a gateway without a name and without settings.
    fn beat(&self) -> Vec<u8> {
        self.call("Gateway.Beat", &[&[1, 1][..], &[0; 35]].concat())
    }

    /// Sends `op` to group 1, as the request with the sequence number `seq` in this client's
    /// session, and returns the reply.
    fn execute(&self, seq: u64, op: Op) -> Answer {
        self.execute_all(seq, vec![op])
    }

    /// The answer to the first of `ops`.
    fn execute_all(&self, seq: u64, ops: Vec<Op>) -> Answer {
        let request = Request { client: ClientId { born: 1, nonce: 7 }, seq, acked_below: 0, ops };
        let mut args = codec::encode(&KvCall { forwarded: None, request }).unwrap();
        args.extend([0, 1, 0, 0, 0, 0, 0, 0, 0]);
        wait_for("an answer", || {
            let reply = self.call("Gateway.Call", &args);
            let KvReply::Answers(answers) = codec::decode(&reply[..reply.len() - 1]).unwrap()
            else {
                return None;
            };
            Some(answers[0].clone())
        })
    }

    /// Reads the change feed of group 1, and returns the encoded events after its first log entry.
    /// If `through` is given, the node replies as soon as it has applied that log entry, instead of
    /// waiting for events.
    fn poll_feed(&self, through: Option<[u64; 2]>) -> Vec<u8> {
        let through = through
            .map_or(vec![0], |id| [&[1][..], id.map(u64::to_le_bytes).as_flattened()].concat());
        let question = [&[1, 1][..], &1_u64.to_le_bytes(), &through, &[1]].concat();
        let length = (question.len() as u64).to_le_bytes();
        self.call(
            "Gateway.News",
            &[&[1][..], &1_u64.to_le_bytes(), &[0xff; 516], &length, &question].concat(),
        )
    }
}

fn command(line: &str, writes: bool) -> Op {
    Op::Command {
        db: 0,
        protocol: Protocol::Resp2,
        writes,
        words: line.split(' ').map(Into::into).collect(),
    }
}

fn has(bytes: &[u8], text: impl AsRef<[u8]>) -> bool {
    bytes.windows(text.as_ref().len()).any(|it| it == text.as_ref())
}

/// Three nodes with a secret key, an admin, and the user `app` with `rules`.
fn cluster_with(rules: &str) -> (Nodes, redis::Connection, String) {
    let nodes = Nodes::start();
    let mut admin = nodes.redis(nodes.leader());
    let hash = ADMIN_HASH.map(|byte| format!("{byte:02x}")).concat();
    execute(&mut admin, &format!("ACL SETUSER admin on #{hash} ~* &* +@all"));
    execute(&mut admin, "SET secret-key secret-value");
    let flags = as_app(&nodes, &mut admin, rules);
    (nodes, admin, flags)
}

#[virtual_time::test]
fn the_settings_for_a_gateway_contain_no_hash_of_its_own_user() {
    let hash = b"HASH-OF-THE-NEW-PASSWORD-OF-APP!";
    let digits = hash.map(|byte| format!("{byte:02x}")).concat();
    let (nodes, _admin, _) = cluster_with(&format!("#{digits} ~own* +@all -@dangerous"));

    let report = Impostor::at(&nodes, nodes.leader()).beat();
    assert!(has(&report, "own*"), "the report has no settings");
    assert!(!has(&report, hash) && !has(&report, digits));
}

#[virtual_time::test]
fn a_program_with_the_credential_gets_no_key_channel_or_hash_of_others() {
    let (nodes, mut admin, _) =
        cluster_with("~own* &own +@all -@dangerous (+publish &secret-channel)");
    let impostor = Impostor::at(&nodes, nodes.leader());
    let report = impostor.beat();
    assert!(has(&report, "own*") && !has(&report, ADMIN_HASH) && !has(&report, "admin"));

    assert_eq!(
        impostor.execute(1, command("SET own-key 1", true)),
        Answer::Reply("+OK\r\n".into())
    );
    let lines = [
        "GET secret-key",
        "KEYS *",
        "ACL LIST",
        "ACL SINCE 0",
        "ACL SETUSER app ~*",
        "DEL secret-key",
    ];
    let script = command("EVAL return(redis.call('GET','secret-key')) 0", true);
    let others = [
        script,
        Op::Get { key: "secret-key".into() },
        Op::Watch { db: 0, key: "secret-key".into() },
    ];
    for (seq, op) in (2..).zip(lines.map(|line| command(line, true)).into_iter().chain(others)) {
        let answer = impostor.execute(seq, op.clone());
        let is_refused = match &answer {
            Answer::Reply(reply) => reply.starts_with(b"-"),
            other => matches!(other, Answer::Error(_)),
        };
        assert!(is_refused, "{op:?} has got {answer:?}");
    }
    assert_eq!(admin.get("secret-key"), Ok("secret-value".to_owned()));

    // The first request makes the node start recording which keys change.
    impostor.poll_feed(Some([1, 1]));
    for line in [
        "SET secret-key 2",
        "SET own-key 2",
        "PUBLISH secret-channel secret-text",
        "PUBLISH own own-text",
    ] {
        execute(&mut admin, line);
    }
    let events = impostor.poll_feed(None);
    assert!(
        has(&events, "own-text") && has(&events, "own-key") && !has(&events, "secret"),
        "{}",
        events.escape_ascii()
    );

    // Naming an entry that does not exist must not block a read.
    impostor.poll_feed(Some([1, u64::MAX]));
    assert_eq!(admin.get("own-key"), Ok(2));
}

#[virtual_time::test]
fn a_program_with_the_credential_settles_no_delivery_from_the_keys_of_others() {
    let (nodes, mut admin, _) = cluster_with("~own* ~secret* +@all -@dangerous");
    let impostor = Impostor::at(&nodes, nodes.leader());
    impostor.beat();
    let receipts = [(1, "own-jobs"), (2, "secret-jobs")].map(|(seq, key)| {
        execute(&mut admin, &format!("RPUSH {key} job"));
        let mut batch = Batch::default();
        batch.takes_leases = true;
        batch.push(1, false);
        match impostor
            .execute_all(seq, vec![command(&format!("BLPOP {key} 0"), true), Op::Batch(batch)])
        {
            Answer::Leased(leased) => leased.receipt,
            other => panic!("{other:?}"),
        }
    });

    execute(&mut admin, "ACL SETUSER app resetkeys ~own*");
    let [own, secret] =
        receipts.map(|receipt| Op::UpdateLease { receipt, update: LeaseUpdate::Ack });
    assert_eq!(impostor.execute(3, own), Answer::Integer(1));
    assert_matches!(impostor.execute(4, secret), Answer::Error(_));
}

#[virtual_time::test]
fn the_reply_cached_in_a_session_reveals_no_password_hash() {
    let (nodes, _admin, _) = cluster_with("~own* +@all -@dangerous");
    run_at(&nodes, 1, "group add");
    let impostor = Impostor::at(&nodes, nodes.leader());

    // Encode the command in the way that a node's shard router does when it forwards a command
    // about the cluster's settings to group 1.
    let op = codec::encode_as::<KvCall>(&(1_u32, command("FUNCTION STATS", false))).unwrap();
    let first = impostor.execute(1, Op::Sharded { writes: true, call: op.into() });
    let repeated = impostor.execute(1, command("GET own-key", false));
    assert_matches!(&first, Answer::Bytes(bytes) if has(bytes, "engines"));
    for answer in [first, repeated] {
        assert!(!matches!(answer, Answer::Bytes(bytes) if has(&bytes, ADMIN_HASH)));
    }
}

#[virtual_time::test]
fn a_revoked_permission_is_also_revoked_at_the_gateway() {
    let (nodes, mut admin, flags) = cluster_with("~* &* +@all -@dangerous");
    let gateway = Gateway::start(&addrs_of(&nodes), &format!("{flags} --wait 5s"));
    let [mut client, mut subscriber] = [gateway.redis(), gateway.redis()];
    execute(&mut subscriber, "SUBSCRIBE news");
    assert_eq!(client.get("secret-key"), Ok("secret-value".to_owned()));

    execute(&mut admin, "ACL SETUSER app resetkeys ~own* resetchannels");
    execute(&mut admin, "PUBLISH news secret");
    assert_eq!(query::<()>(&mut client, "GET secret-key").unwrap_err().code(), Some("NOPERM"));
    let heard = subscriber.recv_response().map(Vec::<String>::from_redis_value);
    assert!(heard.as_ref().is_err_and(|it| it.is_io_error() && !it.is_timeout()), "{heard:?}");

    execute(&mut client, "SET own 1");
    execute(&mut admin, "ACL DELUSER app");
    assert!(query::<()>(&mut client, "SET own 2").is_err_and(|it| !it.is_timeout()));
    let error = query::<()>(&mut gateway.redis(), "SET own 3").unwrap_err().to_string();
    assert!(error.contains("--password-file"), "{error}");
    assert_eq!(admin.get("own"), Ok(1));
}

#[virtual_time::test]
fn the_password_of_the_clients_is_the_only_way_in() {
    let nodes = Nodes::start();
    execute(&mut nodes.redis(1), "ACL SETUSER app on nopass ~* +@all");
    let file = nodes.path().join("client.password");
    std::fs::write(&file, "sesame\n").unwrap();
    let gateway =
        Gateway::to(&nodes, &format!("--user app --client-password-file {}", file.display()));

    let mut redis = redis_at(gateway.addr);
    assert_eq!(query::<()>(&mut redis, "GET a").unwrap_err().code(), Some("NOAUTH"));
    for line in ["AUTH app ", "AUTH app any", "AUTH any"] {
        assert_eq!(query::<()>(&mut redis, line).unwrap_err().code(), Some("WRONGPASS"), "{line}");
    }
    for line in ["AUTH sesame", "GET a", "AUTH app sesame", "GET a"] {
        execute(&mut redis, line);
    }
}
