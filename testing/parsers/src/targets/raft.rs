//! Fuzzes Raft by injecting one arbitrary message at some point in a short run of three peers. The
//! receiver may ignore the message, or stop because it contradicts the log, but must not panic.
//!
//! The input is one byte that selects the point in the run, one byte that selects the type of request or reply, and the
//! encoded message with its header. After the injection, the receiver is disconnected from the other peers. Raft
//! assumes that its members do not lie, so the forged message could legitimately break the other peers too.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use oarlock_raft::simulation::{Output, Peer, PeerOptions, Reply, Request};
use oarlock_raft::{Configuration, EntryId, Options, PeerId, RestoreError, StateMachine};
use oarlock_rpc::codec::CodecError;
use oarlock_storage::{MemoryPersister, Payload, Persister as _, StorageId};

use crate::input::{choose, joined};

const PEERS: [PeerId; 3] = [PeerId(1), PeerId(2), PeerId(3)];
const TICK: Duration = Duration::from_millis(100);

/// `None` stands for a reply.
const METHODS: [Option<&str>; 5] = [
    Some("Raft.AppendEntries"),
    Some("Raft.InstallSnapshot"),
    Some("Raft.RequestVote"),
    Some("Raft.TimeoutNow"),
    None,
];

/// A state machine that accepts all commands and snapshots.
struct Sink;

impl StateMachine for Sink {
    type Command = ();
    type Output = ();

    fn apply(&mut self, _: EntryId, (): ()) {}

    fn apply_encoded(&mut self, _: EntryId, _: &Payload) -> Result<(), CodecError> {
        Ok(())
    }

    fn snapshot(&self) -> Vec<u8> {
        b"two chunks".into()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}

/// A call of `caller` on its way to `callee`, or its reply on the way back.
struct Message {
    caller: PeerId,
    callee: PeerId,
    call: u64,
    body: Body,
}

enum Body {
    Request(Request),
    Reply(Reply),
}

impl Message {
    fn receiver(&self) -> PeerId {
        if matches!(self.body, Body::Request(_)) { self.callee } else { self.caller }
    }
}

struct Cluster {
    peers: BTreeMap<PeerId, Peer<Sink>>,
    now: Instant,
    in_flight: VecDeque<Message>,
    /// All calls from and to this peer fail.
    cut_off: Option<PeerId>,
}

impl Cluster {
    fn new() -> Self {
        let now = Instant::now();
        let open = |id: PeerId| {
            let mut persister = MemoryPersister::new();
            persister.renumber(StorageId(2 * id.0 + 1)).expect("memory does not fail");
            let raft = Options { seed: id.0, snapshot_chunk_bytes: 6, ..Options::default() };
            let options = PeerOptions { raft, snapshot_log_bytes: Some(100), order_seed: id.0 };
            let voters = Configuration::of_voters(PEERS);
            let peer = Peer::open(id, voters, Box::new(persister), Sink, options, now);
            (id, peer.expect("an empty peer starts"))
        };
        Self { peers: PEERS.map(open).into(), now, in_flight: VecDeque::new(), cut_off: None }
    }

    /// Elects a leader, lets a follower miss a snapshot, and transfers the leadership. Returns the first
    /// message for which `stops_at` holds, without delivering it.
    fn run_until(&mut self, mut stops_at: impl FnMut(&Message) -> bool) -> Option<Message> {
        for tick in 0..11 {
            self.advance_time();
            let leader = self.peers.values_mut().find(|peer| peer.is_leader());
            match (tick, leader) {
                (4..=6, Some(leader)) => {
                    self.cut_off = PEERS.into_iter().find(|id| *id != leader.id() && tick < 6);
                    leader.submit_with([tick; 400].into(), self.now, drop);
                }
                (9, Some(leader)) => _ = leader.transfer_leadership(self.now + TICK, self.now),
                _ => {}
            }

            while let Some(message) = self.next_message() {
                if stops_at(&message) {
                    return Some(message);
                }
                self.deliver(message);
            }
        }
        None
    }

    fn advance_time(&mut self) {
        self.now += TICK;
        self.peers.values_mut().for_each(|peer| peer.wake(self.now));
    }

    /// Lets the peers work until all wait for a message.
    fn next_message(&mut self) -> Option<Message> {
        for (id, peer) in &mut self.peers {
            let mut outputs = VecDeque::from(peer.take_outputs());
            while let Some(output) = outputs.pop_front().filter(|_| !peer.has_stopped()) {
                match output {
                    Output::Request { to, call, .. }
                        if [Some(*id), Some(to)].contains(&self.cut_off) =>
                    {
                        peer.on_call_ended(call, None, self.now);
                    }
                    Output::Request { to, call, request } => {
                        let body = Body::Request(request);
                        self.in_flight.push_back(Message { caller: *id, callee: to, call, body });
                    }
                    Output::Reply { reply_to, reply } => {
                        let (call, caller) = (reply_to >> u8::BITS, PeerId(reply_to & 0xff));
                        let body = Body::Reply(reply);
                        self.in_flight.push_back(Message { caller, callee: *id, call, body });
                    }
                    Output::WriteLog => peer.finish_write(self.now).expect("memory does not fail"),
                    Output::WriteSnapshot => peer.finish_snapshot(self.now),
                    Output::NoReply { .. } | Output::ChangeEnded { .. } | Output::Removed => {}
                }
                outputs.extend(peer.take_outputs());
            }
        }
        self.in_flight.pop_front()
    }

    fn deliver(&mut self, message: Message) {
        let peer = self.peers.get_mut(&message.receiver()).expect("all members run");
        match &message.body {
            Body::Request(request) => {
                peer.handle(message.call << u8::BITS | message.caller.0, request, self.now);
            }
            Body::Reply(reply) => peer.on_call_ended(message.call, Some(reply), self.now),
        }
    }
}

pub(super) fn run(input: &[u8]) -> bool {
    let [moment, method, bytes @ ..] = input else { return false };
    let method = *choose(&METHODS, *method);
    let request = method.and_then(|method| Request::decode(method, bytes));
    if method.is_some() && request.is_none() {
        return false;
    }

    let mut cluster = Cluster::new();
    let mut moments = 0_usize..;
    let is_chosen = |_: &Message| moments.next() == Some((*moment).into());
    let Some(original) = cluster.run_until(is_chosen) else { return false };
    let receiver = original.receiver();
    let message = match (request, &original.body) {
        (Some(request), _) => {
            Message { callee: receiver, body: Body::Request(request), ..original }
        }
        (None, Body::Reply(reply)) => match reply.decode_alike(bytes) {
            Some(reply) => Message { body: Body::Reply(reply), ..original },
            None => return false,
        },
        (None, Body::Request(_)) => return false,
    };

    cluster.peers.retain(|id, _| *id == receiver);
    cluster.peers.values_mut().for_each(Peer::stop_at_contradiction);
    cluster.cut_off = Some(receiver);
    cluster.deliver(message);
    for _ in 0..7 {
        while cluster.next_message().is_some() {}
        cluster.advance_time();
    }
    true
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds: Vec<Vec<u8>> = Vec::new();
    Cluster::new().run_until(|message| {
        let (method, bytes) = match &message.body {
            Body::Request(request) => (Some(request.method()), request.encode()),
            Body::Reply(reply) => (None, reply.encode()),
        };
        let method = METHODS.iter().position(|it| *it == method).expect("the method is listed");
        let moment = u8::try_from(seeds.len()).expect("the run is short");
        seeds.push(joined(&[moment, method as u8], &[bytes]));
        false
    });

    for (nth, method) in (0..).zip(METHODS) {
        assert!(seeds.iter().any(|seed| seed[1] == nth), "the run has no message for {method:?}");
    }
    seeds
}
