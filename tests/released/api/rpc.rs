//! `oarlock::rpc`: the codec, promises, calls, and the TCP network.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use oarlock::Wire;
use oarlock::rpc::codec::{self, CodecError};
use oarlock::rpc::tcp::{
    self, EndOptions, Identity, NotASecret, Secret, ServerOptions, TcpEnd, TcpServer,
};
use oarlock::rpc::{
    Awaited, Call, Completion, End, Lane, Method, Promise, ReplySlot, Router, Service,
    UnknownMethod, promise,
};

use super::{Outcome, address, soon};

#[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Said {
    pub(crate) words: Vec<String>,
    pub(crate) by: BTreeMap<u64, Option<i32>>,
}

impl Wire for Said {
    const SCHEMA: u8 = 3;
    const MAX_BYTES: usize = 100;

    fn len_hint(&self) -> usize {
        50
    }
}

/// Echoes each request.
pub(crate) struct Echo;

impl Service for Echo {
    fn handle(&self, method: &str, args: &[u8], reply: ReplySlot) -> Result<(), UnknownMethod> {
        if method != "Echo.Say" {
            return Err(UnknownMethod(method.to_owned()));
        }
        reply.reply(args.to_vec());
        Ok(())
    }

    fn handle_owned(
        &self,
        method: &str,
        args: Vec<u8>,
        reply: ReplySlot,
    ) -> Result<(), UnknownMethod> {
        self.handle(method, &args, reply)
    }

    fn hung_up(&self, _peer: u64) {}

    fn is_prompt(&self) -> bool {
        true
    }
}

pub(crate) const SAY: Method = Method::urgent("Echo.Say");

pub(crate) fn run(_: &Path) -> Outcome {
    the_codec()?;

    let (promised, awaited): (Promise<u8>, Awaited<u8>) = promise();
    assert!(!awaited.is_settled());
    promised.keep(7);
    assert_eq!(awaited.wait(), Some(7));
    let (promised, awaited) = promise::<u8>();
    let awaited = awaited.wait_until(std::time::Instant::now()).expect_err("it was not kept yet");
    drop(promised);
    assert_eq!(awaited.wait(), None);

    let (call, completion): (Call, Completion) = Call::pair();
    assert!(!call.is_done());
    completion.complete(Some(vec![1]));
    assert_eq!(call.wait(), Some(vec![1]));
    let (sender, receiver) = std::sync::mpsc::channel();
    Completion::new(move |outcome| sender.send(outcome).expect("we listen")).reply(vec![2]);
    assert_eq!(receiver.recv()?, Some(vec![2]));

    assert_eq!(
        (SAY.name, SAY.lane, Method::bulk("Echo.Say").lane),
        ("Echo.Say", Lane::Urgent, Lane::Bulk)
    );
    the_network()
}

fn the_codec() -> Outcome {
    let said = Said { words: vec!["hi".into()], by: BTreeMap::from([(1, None), (2, Some(-3))]) };
    let bytes = codec::encode(&said)?;
    assert_eq!(codec::decode::<Said>(&bytes)?, said);
    codec::assert_encoded(&said, "0301(7)02(7)686902(7)01(8)02(7)01fdffffff");
    let mut behind = vec![9];
    codec::encode_behind(&said, &mut behind)?;
    assert_eq!(behind[1..], bytes);
    let alike: (Vec<&str>, BTreeMap<u64, Option<i32>>) = codec::decode_as::<Said, _>(&bytes)?;
    assert_eq!(alike.0, ["hi"]);
    let long = Said { words: vec!["x".repeat(200)], by: BTreeMap::new() };
    assert!(matches!(
        codec::encode(&long),
        Err(CodecError::TooLarge { type_name: _, len: 218.., limit: 100 })
    ));
    let unknown = codec::decode::<Said>(&[4, 0]);
    assert!(matches!(unknown, Err(CodecError::UnknownSchema { type_name: _, found: 4, known: 3 })));
    assert!(matches!(
        codec::decode::<Said>(&[3]),
        Err(CodecError::Malformed { type_name: _, reason: _ })
    ));
    assert!(codec::MAX_BYTES >= 64 << 20);
    fn travels<T: Wire>() {}
    travels::<Result<Option<String>, u64>>();
    (travels::<()>(), travels::<bool>(), travels::<Vec<u8>>(), travels::<i128>(), travels::<u8>());
    Ok(())
}

fn the_network() -> Outcome {
    let (server_id, dialer) =
        (Identity { cluster_id: 5, node_id: 1 }, Identity { cluster_id: 5, node_id: 2 });
    let secret: Secret = "ab".repeat(32).parse()?;
    assert_eq!("short".parse::<Secret>(), Err(NotASecret));
    let services = Router::new().with("Echo", Arc::new(Echo));
    let mut options =
        ServerOptions::new(server_id).serve_peers(Arc::new(services)).serve_clients(Arc::new(Echo));
    options.secret = Some(secret.clone());
    options.connections_max = 10;
    options.handshaking_max = 5;
    options.handshake_timeout = Duration::from_secs(1);
    options.unsent_bytes_max = 1 << 20;
    assert!(
        options.identity == server_id
            && options.peer_service.is_some()
            && options.client_service.is_some()
    );
    let server = TcpServer::bind(address(0), options)?;
    assert_eq!(server.local_addr().map(|addr| addr.to_string()), Some(address(0)));

    let mut options = EndOptions::peer(address(0), dialer, 1);
    options.secret = Some(secret.clone());
    options.other_addresses = Vec::new();
    options.connect_timeout = Duration::from_secs(1);
    options.handshake_timeout = Duration::from_secs(1);
    options.call_timeout = Duration::from_secs(5);
    options.backoff_min = Duration::from_millis(5);
    options.backoff_max = Duration::from_millis(50);
    options.unsent_bytes_max = 1 << 20;
    let end = TcpEnd::connect(options)?;
    assert_eq!(end.call(SAY, vec![1, 2]).wait(), Some(vec![1, 2]));
    assert!(end.is_connected());
    let mut options = EndOptions::client(address(0)).insist_on(server_id);
    options.secret = Some(secret);
    let client = TcpEnd::connect(options)?;
    let (sender, receiver) = std::sync::mpsc::channel();
    let done = Completion::new(move |outcome| sender.send(outcome).expect("we listen"));
    client.start(Method::bulk("Echo.Say"), vec![3], done);
    assert_eq!(receiver.recv()?, Some(vec![3]));
    let answer = client.call(SAY, vec![4]).wait_until(soon()).expect("in time");
    assert_eq!(answer, Some(vec![4]));
    assert!(client.call(Method::urgent("Echo.Nothing"), vec![]).wait().is_none());
    server.shutdown();

    let unbound = TcpServer::unbound(ServerOptions::new(server_id));
    assert!(unbound.local_addr().is_none());
    assert!(tcp::VERSION_MIN <= tcp::VERSION_MAX && tcp::MAGIC[0] == tcp::FIRST_BYTE);
    Ok(())
}
