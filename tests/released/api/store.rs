//! `oarlock::kvserver`: the store embedded in a user's program, with its clerk and its Redis front end.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use oarlock::kvserver::resp::{
    Connection, Flow, FrontEnd, OtherProtocol, ParseLimits, Parser, Protocol, Reply, RespListener,
    RespOptions, Store, Writer,
};
use oarlock::kvserver::{
    self, Answer, Answers, Bytes, Clerk, ClerkError, ClientId, Condition, KvCall, KvMachine,
    KvOptions, KvServer, Limits, MemberRole, NodeRole, NodeStatus, Op, OpError, Request,
};
use oarlock::rpc::End;
use oarlock::rpc::codec;
use oarlock::rpc::tcp::{EndOptions, FIRST_BYTE, ServerOptions, TcpEnd, TcpServer};
use oarlock::{PeerId, Refused, Site, SiteOptions};

use super::{Outcome, address, soon};

fn key(text: &str) -> Bytes {
    Bytes::from(text)
}

pub(crate) fn run(dir: &Path) -> Outcome {
    let site = Site::prepare(&SiteOptions::new(
        PeerId(1),
        BTreeMap::from([(PeerId(1), address(1))]),
        dir,
    ))?;
    let identity = site.identity;
    let (cluster, persister, listener) = site.split();
    let mut options = KvOptions::default();
    options.forward = true;
    options.request_timeout = Duration::from_secs(2);
    options.snapshot_log_bytes = Some(8 << 20);
    options.snapshot_log_bytes_max = 512 << 20;
    options.limits = Limits::default();
    options.client_addrs = BTreeMap::from([(PeerId(1), address(2))]);
    options.raft.seed = 1;
    let kv = KvServer::open_in(PeerId(1), cluster, Box::new(persister), options)?;
    let peer_server = listener.serve(kv.service())?;
    kv.replicated().wait_for_leader((0, None), soon());

    let client = kv.client();
    let set = |k, v, condition, get| Op::Set { key: key(k), value: key(v), condition, get };
    let ops = vec![
        Op::Put { key: key("a"), value: key("1") },
        Op::IncrBy { key: key("a"), by: 41 },
        Op::Get { key: key("a") },
        set("a", "x", Condition::Absent, false),
        set("a", "43", Condition::Equals(key("42")), true),
        set("a", "44", Condition::Differs(key("42")), false),
        set("a", "y", Condition::Present, false),
        Op::Append { key: key("a"), value: key("z") },
        Op::StrLen { key: key("a") },
        Op::IncrBy { key: key("a"), by: 1 },
        Op::MSet { pairs: vec![(key("b"), key("2")), (key("c"), key("3"))] },
        Op::MSetNx { pairs: vec![(key("b"), key("2"))] },
        Op::MGet { keys: vec![key("b"), key("none")] },
        Op::Exists { keys: vec![key("b"), key("none")] },
        Op::DbSize,
        Op::Keys { pattern: key("b*") },
        Op::Scan { cursor: 0, count: 100, pattern: Some(key("c")) },
        Op::GetDel { key: key("b") },
        Op::DelIf { key: key("c"), condition: Condition::Always },
        Op::Del { keys: vec![key("c")] },
    ];
    let answers: Answers = client.execute(ops)?;
    let expected = [
        Answer::Ok,
        Answer::Integer(42),
        Answer::Bytes(key("42")),
        Answer::Nil,
        Answer::from_value(Some(b"42".to_vec())),
        Answer::Ok,
        Answer::Ok,
        Answer::Integer(2),
        Answer::Integer(2),
        Answer::Error(OpError::NotAnInteger),
        Answer::Ok,
        Answer::Integer(0),
        Answer::List(vec![Some(key("2")), None]),
        Answer::Integer(1),
        Answer::Integer(3),
        Answer::List(vec![Some(key("b"))]),
        Answer::Page { cursor: 0, keys: vec![key("c")] },
        Answer::Bytes(key("2")),
        Answer::Integer(1),
        Answer::Integer(0),
    ];
    assert_eq!(&*answers, expected);
    let (sender, told) = channel();
    let tell = sender.clone();
    client.execute_with(vec![Op::DbSize], move |answers| tell.send(answers).expect("we listen"));
    assert_eq!(told.recv()??.to_vec(), [Answer::Integer(1)]);
    // Where the trait `Store` is in scope, `client.line()` resolves to the trait's method, which takes
    // a box.
    kvserver::LocalClient::line(&client)
        .execute_with(vec![Op::DbSize], move |answers| sender.send(answers).expect("we listen"));
    assert_eq!(told.recv()??.to_vec(), [Answer::Integer(1)]);

    let status: NodeStatus = kv.status();
    assert_eq!(
        (status.id, status.role, status.leader, status.keys),
        (PeerId(1), NodeRole::Leader, Some(PeerId(1)), 1)
    );
    assert_eq!((status.voters(), status.majority(), status.disk()), (1, 1, "ok"));
    let member = &status.members[0];
    assert_eq!(
        (member.id, member.role, member.client_addr.clone()),
        (PeerId(1), MemberRole::Voter, Some(address(2)))
    );
    assert!(!status.to_string().is_empty() && client.status().term == status.term);
    kv.set_client_addr(PeerId(1), address(2));

    // Redis clients and clerks at one address.
    let to_clerks = Arc::new(TcpServer::unbound(
        ServerOptions::new(identity).serve_clients(Arc::new(kv.services())),
    ));
    let clerks = Arc::clone(&to_clerks);
    let other = OtherProtocol {
        first_byte: FIRST_BYTE,
        serve: Arc::new(move |stream| clerks.serve_stream(stream)),
    };
    let front = FrontEnd::new(client, resp_options());
    let resp =
        RespListener::start(oarlock::listen(&address(2), None)?, Arc::clone(&front), Some(other))?;
    assert_eq!(resp.local_addr().to_string(), address(2));
    let mut redis = TcpStream::connect(address(2))?;
    redis.write_all(b"AUTH pass\r\nSET greeting hello\r\n")?;
    let lines: Vec<_> = BufReader::new(redis).lines().take(2).collect::<Result<_, _>>()?;
    assert!(lines == ["+OK", "+OK"] && resp.bytes_in() > 0);
    let mut connection: Connection = front.connect().expect("there is room");
    let mut out = Vec::new();
    connection.feed(b"AUTH pass\r\nGET greeting\r\nQUIT\r\n");
    while connection.advance(&mut out) != Flow::Close {}
    assert_eq!(out, b"+OK\r\n$5\r\nhello\r\n+OK\r\n");

    let mut clerk =
        Clerk::new(
            vec![Arc::new(TcpEnd::connect(EndOptions::client(address(2)))?) as Arc<dyn End>],
        );
    clerk = clerk.with_try_timeout(Duration::from_secs(1));
    clerk.put("k", "v");
    clerk.append("k", "w");
    assert_eq!(clerk.get("k"), "vw");
    clerk.put_until(b"k", b"1", soon())?;
    assert_eq!(clerk.append_until(b"k", b"2", soon())?, 2);
    assert_eq!(clerk.get_until(b"k", soon())?, Some(b"12".to_vec()));
    assert_eq!(clerk.execute_until(vec![Op::DbSize], soon())?.to_vec(), [Answer::Integer(3)]);
    let long = clerk.put_until(&vec![b'k'; kvserver::KEY_BYTES_MAX + 1], b"", soon());
    let long = long.expect_err("a key has a limit");
    assert!(!long.may_have_taken_effect() && !long.is_retry_useful());
    assert!(matches!(long, ClerkError::Op(OpError::KeyTooLong) | ClerkError::TooLarge), "{long:?}");

    resp.shutdown();
    to_clerks.shutdown();
    peer_server.shutdown();
    kv.kill();
    by_hand()
}

fn resp_options() -> RespOptions {
    let mut options = RespOptions::default();
    options.password = Some("pass".to_owned());
    options.clients_max = 100;
    options.clients_bytes_max = 64 << 20;
    options.write_timeout = Duration::from_secs(5);
    options.shutdown_grace = Duration::from_secs(1);
    options.threads = 1;
    options
}

/// The pieces, without a cluster.
fn by_hand() -> Outcome {
    let mut machine = KvMachine::new(Limits::default());
    let ops = vec![Op::Put { key: key("a"), value: key("b") }];
    let request = Request { client: ClientId::random(0), seq: 1, acked_below: 1, ops };
    assert_eq!(
        machine.apply_at(1, request.clone()).map(|answers| answers.to_vec()),
        Ok(vec![Answer::Ok])
    );
    assert!(machine.apply_at(2, request).is_ok());
    let stranger =
        Request { client: ClientId { born: 0, nonce: 1 }, seq: 7, acked_below: 7, ops: vec![] };
    let _: Result<Answers, Refused> = machine.apply_at(3, stranger);
    let mut copy = KvMachine::default();
    copy.replace_by(&machine.to_bytes())?;
    assert_eq!(copy.read(&[Op::Get { key: key("a") }]).to_vec(), [Answer::Bytes(key("b"))]);
    assert!(KvCall::reading(vec![Op::DbSize]).is_read() && Op::<Bytes>::DbSize.is_read());
    let call = KvCall::reading(vec![Op::DbSize]);
    assert_eq!(codec::decode::<KvCall>(&codec::encode(&call)?)?, call);

    let mut parser = Parser::new(ParseLimits::NORMAL);
    parser.set_limits(ParseLimits { words_max: 10, ..ParseLimits::UNAUTHENTICATED });
    parser.feed(b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n");
    let words = parser.next_command()?.expect("one");
    assert_eq!((words.len(), &*words[1]), (2, &b"a"[..]));
    let mut out = Vec::new();
    let mut writer = Writer { out: &mut out, protocol: Protocol::Resp3 };
    writer.array(3);
    writer.integer(1);
    writer.null();
    writer.bulk(b"x");
    writer.error("ERR no");
    writer.answer(&Answer::Ok);
    writer.reply(&Reply::Array(vec![
        Reply::ok(),
        Reply::status("S"),
        Reply::bulk("b"),
        Reply::error("no"),
        Reply::Null,
    ]));
    assert_eq!(out, b"*3\r\n:1\r\n_\r\n$1\r\nx\r\n-ERR no\r\n+OK\r\n*5\r\n+OK\r\n+S\r\n$1\r\nb\r\n-ERR no\r\n_\r\n");
    assert!(Reply::error("no").is_error() && Protocol::Resp3.number() == 3);
    fn is_store<S: Store>() {}
    is_store::<kvserver::LocalClient>();
    let maxima = [
        kvserver::VALUE_BYTES_MAX,
        kvserver::REQUEST_BYTES_MAX,
        kvserver::ANSWER_BYTES_MAX,
        kvserver::PATTERN_BYTES_MAX,
    ];
    assert!(maxima.iter().all(|max| *max >= 1024));
    assert_eq!(
        (kvserver::KV_REQUEST.name.is_empty(), kvserver::KV_STATUS.name.is_empty()),
        (false, false)
    );
    Ok(())
}
