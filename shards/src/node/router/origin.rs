//! Where a request comes from, and what its sender is told if one of its groups fails.
//!
//! An error other than an unknown result says that nothing was executed, and clients then send all again.
//! So such an error is given only for operations of which none has written.

use std::ops::Range;
use std::time::Instant;

use oarlock_kvserver::resp::Done;
use oarlock_kvserver::sharding::{BatchDone, BatchResult, Callers};
use oarlock_kvserver::{Answer, Answers, Batch, ExecuteError, NodeMistake};

use crate::node::group_clients::UNKNOWN_RESULT;
use crate::sessions::RequestId;

/// The sender of a request.
pub(in crate::node) struct Origin {
    /// Set for the request of a clerk.
    pub(in crate::node) id: Option<RequestId>,
    pub(in crate::node) callers: Option<Callers>,
    /// See [`ServiceRequest::admitted_at`](oarlock_kvserver::sharding::ServiceRequest::admitted_at). `None` for a thread of
    /// this process, which cannot have left.
    pub(in crate::node) admitted_at: Option<Instant>,
    pub(in crate::node) done: OnResult,
}

impl Origin {
    /// A thread of this node, whose operations need no right.
    pub(in crate::node) fn of_program(done: Done) -> Self {
        Self { id: None, callers: None, admitted_at: None, done: OnResult::Whole(done) }
    }
}

/// The callback that gets the result of a request.
pub(in crate::node) enum OnResult {
    Whole(Done),
    /// That of the front end, whose clients must not fail for each other's groups.
    ByClient(BatchDone),
}

/// What has become of one operation.
#[derive(Default)]
pub(super) struct Progress {
    pub(super) answer: Option<Answer>,
    /// Why its own group has not answered.
    pub(super) error: Option<ExecuteError>,
    /// Whether the operation has changed the store, or may have, and must not be sent again.
    pub(super) may_have_written: bool,
}

impl OnResult {
    /// Sends the result of a request that was answered, or has failed, as a whole.
    pub(super) fn send(self, result: Result<Answers, ExecuteError>) {
        match self {
            Self::Whole(done) => done(result),
            Self::ByClient(done) => done(BatchResult::Whole(result)),
        }
    }

    /// Sends the result of a request with these `ops`. Those without an answer were stopped by `cause`.
    pub(super) fn conclude(
        self,
        mut ops: Vec<Progress>,
        batch: Option<&Batch>,
        cause: &ExecuteError,
    ) {
        let is_answered = ops.iter().all(|op| op.answer.is_some());
        match (self, batch) {
            (Self::ByClient(done), Some(batch))
                if !is_answered && !NodeMistake::FailsWholeBatch.is_made() =>
            {
                let of_client = |part: Range<usize>| of_client(&mut ops[part], cause);
                done(BatchResult::ByClient(batch.clients().map(of_client).collect()));
            }
            (whole, _) => whole.send(of_all(&mut ops, cause)),
        }
    }
}

/// All answers, or else one error for all of `ops`.
fn of_all(ops: &mut [Progress], cause: &ExecuteError) -> Result<Answers, ExecuteError> {
    if ops.iter().all(|op| op.answer.is_some()) {
        return Ok(Answers(ops.iter_mut().filter_map(|op| op.answer.take()).collect()));
    }

    let mut errors = ops.iter().filter_map(|op| op.error.as_ref());
    let unknown = errors.clone().find(|error| error.may_have_taken_effect());
    let error = unknown.or(errors.next()).unwrap_or(cause).clone();
    let may_have_written = ops.iter().any(|op| op.may_have_written);
    Err(match (may_have_written, error.may_have_taken_effect()) {
        (true, false) => UNKNOWN_RESULT,
        // The unknown result is that of another client's write.
        (false, true) => {
            ExecuteError::NoLeader { reason: "one of the groups has not answered".to_owned() }
        }
        _ => error,
    })
}

/// Like [`of_all`] for one client. If some of its writes are answered, they keep their answers: that of a
/// pop is the only copy of its element.
fn of_client(ops: &mut [Progress], cause: &ExecuteError) -> Result<Answers, ExecuteError> {
    if ops.iter().any(|op| op.may_have_written && op.answer.is_some()) {
        for op in ops.iter_mut().filter(|op| op.answer.is_none()) {
            op.answer = Some(reply_in_partly_executed_pipeline(op.error.as_ref().unwrap_or(cause)));
        }
    }
    of_all(ops, cause)
}

/// The reply for a command that has failed with `error`, in a pipeline of which some write has been executed.
///
/// The code is `UNKNOWNRESULT` even if the command was refused, because some clients repeat the whole pipeline after
/// `TRYAGAIN` or `CLUSTERDOWN`. The text names the refusal, so that an operator can tell overload from a lost reply.
fn reply_in_partly_executed_pipeline(error: &ExecuteError) -> Answer {
    let explanation = if error.may_have_taken_effect() {
        String::new()
    } else {
        let refusal = error.to_string().replace(['\r', '\n'], " ");
        format!(". Part of this pipeline was executed, and the rest has failed: {refusal}")
    };
    Answer::Reply(format!("-UNKNOWNRESULT {UNKNOWN_RESULT}{explanation}\r\n").as_str().into())
}
