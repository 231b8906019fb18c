//! A program's own store, which has only the required methods and matches on typed operations.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};

use super::*;

/// Passes operations on to a [`TestStore`], and notes them.
#[derive(Default)]
struct OwnStore {
    inner: TestStore,
    forbids_deletes: bool,
    seen: Mutex<Vec<Op>>,
}

impl Store for OwnStore {
    fn execute_with(&self, ops: Vec<Op>, done: Done) {
        self.seen.lock().extend_from_slice(&ops);
        let is_forbidden = |op: &Op| self.forbids_deletes && matches!(op, Op::Del { .. });
        let answers = ops.into_iter().map(|op| {
            if is_forbidden(&op) {
                return Answer::Reply("-ERR no deletes\r\n".into());
            }
            self.inner.execute(vec![op]).unwrap()[0].clone()
        });
        done(Ok(answers.collect::<Vec<_>>().into()));
    }

    fn status(&self) -> NodeStatus {
        self.inner.status()
    }
}

/// The replies of `store` to `lines`, which are sent as one pipeline.
fn replies_of(store: Arc<dyn Store>, lines: &str) -> String {
    let front = FrontEnd::new(store, RespOptions::default());
    let mut connection = front.connect().unwrap();
    connection.feed(format!("{}\r\n", lines.replace(';', "\r\n")).as_bytes());

    let mut out = Vec::new();
    while connection.advance(&mut out) == Flow::More {}
    String::from_utf8(out).unwrap()
}

#[virtual_time::test]
fn a_guard_against_deletes_stops_del_alone_in_a_pipeline_and_in_a_transaction() {
    let store: Arc<dyn Store> = Arc::new(OwnStore { forbids_deletes: true, ..OwnStore::default() });
    let replies = |lines| replies_of(Arc::clone(&store), lines).replace("\r\n", " ");

    assert_eq!(replies("SET k v"), "+OK ");
    assert_eq!(replies("DEL k"), "-ERR no deletes ");
    assert_eq!(replies("INCR n; unlink k; GET k"), ":1 -ERR no deletes $1 v ");
    assert_eq!(
        replies("MULTI; DEL k; INCR n; EXEC; GET k"),
        "+OK +QUEUED +QUEUED *2 -ERR no deletes :2 $1 v "
    );
    assert_eq!(store.command(["DEL", "k"]).unwrap_err().code(), Some("ERR"));
}

#[virtual_time::test]
fn a_guard_against_deletes_stops_del_on_a_socket() {
    let store = Arc::new(OwnStore { forbids_deletes: true, ..OwnStore::default() });
    let front = FrontEnd::new(store, RespOptions::default());
    let listener =
        RespListener::start(TcpListener::bind("127.0.0.1:0").unwrap(), front, None).unwrap();

    let mut socket = TcpStream::connect(listener.local_addr()).unwrap();
    socket.write_all(b"SET k v\r\nDEL k\r\nGET k\r\n").unwrap();
    socket.shutdown(Shutdown::Write).unwrap();
    let mut replies = String::new();
    socket.read_to_string(&mut replies).unwrap();
    assert_eq!(replies, "+OK\r\n-ERR no deletes\r\n$1\r\nv\r\n");
}

#[virtual_time::test]
fn commands_on_strings_arrive_as_typed_operations_and_get_the_replies_of_commands() {
    let lines = "SET k v NX; SET k w NX; SET k w XX GET; SET k x IFEQ w; SET k y IFNE x GET; \
                 SETNX k v; SETNX j v; GETSET j w; GETSET none v; APPEND j x; STRLEN j; TTL j; \
                 SET t v PX 1500; SET t w KEEPTTL; TTL t; PTTL t; TTL missing; SETEX t 9 v; TTL t; \
                 PSETEX t 400 v; TTL t; SET t v EXAT 2000000005; PTTL t; MSET a 1 b 2; \
                 MSETNX a 1 c 3; MSETNX c 3 d 4; MGET a missing b; EXISTS a a missing; TOUCH b; \
                 INCR a; DECR a; INCRBY a 7; DECRBY a 9; INCR k; GETDEL b; GETDEL b; \
                 DELEX c IFEQ 4; DELEX c IFNE 4; DELEX d; DELIFEQ k y; DELIFEQ k x; DEL a missing; \
                 UNLINK j; MULTI; SETNX m v; TTL t; EXEC";
    for lines in [lines.to_owned(), format!("HELLO 3; {lines}")] {
        let own = Arc::new(OwnStore::default());
        let replies = replies_of(Arc::clone(&own) as _, &lines);
        assert_eq!(replies, replies_of(Arc::new(TestStore::default()), &lines));

        let seen = own.seen.lock();
        assert!(seen.len() > 40 && seen.iter().all(|op| op.words().is_none()), "{seen:?}");
    }
}

#[virtual_time::test]
fn other_commands_and_other_databases_and_malformed_commands_arrive_as_words() {
    let lines = "EXPIRE k 1; TYPE k; INCRBY k x; DECRBY k -9223372036854775808; SET k v NX XX; \
                 SETEX k 0 v; MSET a 1 b; DELEX k IFEQ; SELECT 1; DEL k";
    let own = Arc::new(OwnStore::default());
    let replies = replies_of(Arc::clone(&own) as _, lines);
    assert_eq!(replies, replies_of(Arc::new(TestStore::default()), lines));

    let seen = own.seen.lock();
    assert!(seen.len() == 9 && seen.iter().all(|op| op.words().is_some()), "{seen:?}");
}

#[virtual_time::test]
fn a_store_that_takes_batches_gets_the_words_of_commands() {
    struct BatchStore(OwnStore);

    impl Store for BatchStore {
        fn execute_with(&self, ops: Vec<Op>, done: Done) {
            self.0.execute_with(ops, done);
        }

        fn execute_shared(&self, ops: Vec<Op>, _: Batch, done: Done) {
            self.execute_with(ops, done);
        }

        fn status(&self) -> NodeStatus {
            self.0.status()
        }
    }

    let store = Arc::new(BatchStore(OwnStore::default()));
    assert_eq!(replies_of(Arc::clone(&store) as _, "DEL k"), ":0\r\n");
    assert_eq!(store.0.seen.lock()[0].words(), Some(&["DEL".into(), "k".into()][..]));
}
