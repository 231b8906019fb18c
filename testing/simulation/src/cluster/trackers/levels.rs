//! Requests whose results depend on the feature level (*probes*), and their expected results.

use oarlock_kvserver::{Answer, Batch, ClientId, Level, Op, OpError, Request};

/// The client that sends the probes. Each probe is submitted once.
pub(crate) const PROBE_CLIENT: ClientId = ClientId { born: 0, nonce: 2 };

/// A script that returns 1 at feature level 1, and 2 at higher levels. It detects the level from the error for an
/// unknown command, which includes the command's name from level 2 on. It also stores that error in a key, so that
/// executing it at the wrong level changes the state.
const TELL_LEVEL: &str = "local said = redis.pcall('nosuchcommand').err \
                          redis.call('SET', 'said', said) \
                          return string.find(said, 'nosuchcommand') and 2 or 1";

/// Writes, and then runs for longer than a batch allows.
const ENDLESS: &str = "redis.call('SET', 'postponed', 1) while true do end";

/// A probe that any level executes.
pub(crate) fn plain_probe(seq: u64) -> Request {
    Request { client: PROBE_CLIENT, seq, acked_below: seq, ops: vec![eval(TELL_LEVEL)] }
}

/// Builds a probe that batches the commands of two clients. The first client's commands exceed the work that a batch
/// allows, so the store must postpone them without any effect. The second client's commands must be executed.
pub(crate) fn batch_probe(seq: u64) -> Request {
    let mut batch = Batch::default();
    batch.push(2, false);
    batch.push(2, true);

    let put = Op::Put { key: "postponed".into(), value: "2".into() };
    let get = Op::Get { key: "postponed".into() };
    let ops = vec![eval(ENDLESS), put, get, eval(TELL_LEVEL), Op::Batch(batch)];
    Request { ops, ..plain_probe(seq) }
}

/// The answers to `probe` at `level`.
pub(crate) fn expected_answers(probe: &Request, level: Level) -> Vec<Answer> {
    let told = Answer::Reply(format!(":{}\r\n", level.min(Level::TWO)).as_str().into());
    if !is_batch(probe) {
        return vec![told];
    }
    vec![Answer::Error(OpError::NeedsSlowSlot), Answer::Error(OpError::Deferred), Answer::Nil, told]
}

pub(crate) fn is_batch(request: &Request) -> bool {
    request.ops.iter().any(|op| matches!(op, Op::Batch(_)))
}

fn eval(script: &str) -> Op {
    Op::eval::<&str>(script, &[], &[])
}
