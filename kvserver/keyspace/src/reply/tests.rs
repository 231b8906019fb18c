//! Each kind of reply and answer as bytes.

use super::*;
use crate::operation::OpError;

fn write(protocol: Protocol, write: impl FnOnce(&mut Writer<'_>)) -> String {
    let mut out = Vec::new();
    write(&mut Writer { out: &mut out, protocol });
    String::from_utf8(out).unwrap()
}

#[track_caller]
fn check(reply: &Reply, resp2: &str, resp3: &str) {
    assert_eq!(write(Protocol::Resp2, |w| w.reply(reply)), resp2);
    assert_eq!(write(Protocol::Resp3, |w| w.reply(reply)), resp3);

    // Packing and unpacking change no reply, however deep it lies.
    let inner = Items::from_iter([reply.clone(), Reply::Null]).into_map();
    let outer = Items::from_iter([inner, reply.clone()]);
    let unpacked = Reply::Set(outer.clone().unpack().collect());
    for set in [outer.into_set(), unpacked] {
        let encoded = |protocol| write(protocol, |w| w.reply(&set));
        assert_eq!(encoded(Protocol::Resp2), format!("*2\r\n*2\r\n{resp2}$-1\r\n{resp2}"));
        assert_eq!(encoded(Protocol::Resp3), format!("~2\r\n%1\r\n{resp3}_\r\n{resp3}"));
    }
}

#[test]
fn each_kind_of_reply_is_encoded_in_resp2_and_resp3() {
    check(&Reply::ok(), "+OK\r\n", "+OK\r\n");
    check(&CommandError::new("a\r\nb").into(), "-ERR a  b\r\n", "-ERR a  b\r\n");
    check(&Reply::Integer(-3), ":-3\r\n", ":-3\r\n");
    check(&Reply::bulk("ab"), "$2\r\nab\r\n", "$2\r\nab\r\n");
    check(&Reply::text("ab".to_owned()), "$2\r\nab\r\n", "=6\r\ntxt:ab\r\n");
    check(&Reply::Null, "$-1\r\n", "_\r\n");
    check(&Reply::NullArray, "*-1\r\n", "_\r\n");
    check(&Reply::Boolean(true), ":1\r\n", "#t\r\n");
    check(&Reply::Double("0.5".to_owned()), "$3\r\n0.5\r\n", ",0.5\r\n");
    let items = vec![Reply::Integer(1), Reply::Null];
    check(&Reply::Array(items), "*2\r\n:1\r\n$-1\r\n", "*2\r\n:1\r\n_\r\n");
    check(&Reply::Set(vec![Reply::Integer(1)]), "*1\r\n:1\r\n", "~1\r\n:1\r\n");
    let pairs = vec![(Reply::bulk("a"), Reply::Integer(1))];
    check(&Reply::Map(pairs), "*2\r\n$1\r\na\r\n:1\r\n", "%1\r\n$1\r\na\r\n:1\r\n");
}

#[test]
fn each_kind_of_answer_is_encoded_as_a_reply() {
    let check = |answer: Answer, expected: &str| {
        assert_eq!(write(Protocol::Resp2, |w| w.answer(&answer)), expected);
    };
    let bytes = |text: &str| crate::Bytes::from(text.as_bytes());
    check(Answer::Nil, "$-1\r\n");
    check(Answer::Ok, "+OK\r\n");
    check(Answer::Integer(7), ":7\r\n");
    check(Answer::Bytes(bytes("v")), "$1\r\nv\r\n");
    check(Answer::List(vec![Some(bytes("v")), None]), "*2\r\n$1\r\nv\r\n$-1\r\n");
    check(
        Answer::Page { cursor: 42, keys: vec![bytes("k")] },
        "*2\r\n$2\r\n42\r\n*1\r\n$1\r\nk\r\n",
    );
    check(Answer::Error(OpError::NotAnInteger), "-ERR value is not an integer or out of range\r\n");
}
