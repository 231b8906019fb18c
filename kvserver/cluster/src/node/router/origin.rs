//! Describes the sender of a request, and computes the result that the sender gets if a call to one of the request's
//! groups fails.
//!
//! Every error other than `UnknownResult` tells the client that nothing was executed, and the client may then send all
//! its commands again. So those other errors are returned only if none of the affected operations can have changed
//! data.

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
    /// See [`ServiceRequest::admitted_at`](oarlock_kvserver::sharding::ServiceRequest::admitted_at). `None` for a
    /// thread of this process, which cannot disconnect.
    pub(in crate::node) admitted_at: Option<Instant>,
    pub(in crate::node) done: OnResult,
}

impl Origin {
    /// A request from a thread of this node. Its operations are not subject to the ACL.
    pub(in crate::node) fn local(done: Done) -> Self {
        Self { id: None, callers: None, admitted_at: None, done: OnResult::Whole(done) }
    }
}

/// The callback that gets the result of a request.
pub(in crate::node) enum OnResult {
    Whole(Done),
    /// The callback of the Redis front end, whose requests combine the commands of several clients. It takes a separate
    /// result for each client, so that the failure of one group does not affect clients that only use other groups.
    ByClient(BatchDone),
}

/// The state of one operation of a request.
#[derive(Default)]
pub(super) struct Progress {
    pub(super) answer: Option<Answer>,
    /// The error with which the call to the operation's group failed.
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

    /// Sends the result of a request, given the final state of its operations in `ops`. An operation that has neither
    /// an answer nor an error of its own fails with `cause`.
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
                let result_for_client =
                    |part: Range<usize>| result_for_client(&mut ops[part], cause);
                done(BatchResult::ByClient(batch.clients().map(result_for_client).collect()));
            }
            (whole, _) => whole.send(result_for_all(&mut ops, cause)),
        }
    }
}

/// All answers, or else one error for all of `ops`.
fn result_for_all(ops: &mut [Progress], cause: &ExecuteError) -> Result<Answers, ExecuteError> {
    if ops.iter().all(|op| op.answer.is_some()) {
        return Ok(Answers(ops.iter_mut().filter_map(|op| op.answer.take()).collect()));
    }

    let mut errors = ops.iter().filter_map(|op| op.error.as_ref());
    let unknown = errors.clone().find(|error| error.may_have_taken_effect());
    let error = unknown.or(errors.next()).unwrap_or(cause).clone();
    let may_have_written = ops.iter().any(|op| op.may_have_written);
    Err(match (may_have_written, error.may_have_taken_effect()) {
        (true, false) => UNKNOWN_RESULT,
        // The error says that a write may have taken effect, but none of these operations can have written. The error
        // must concern another client's write in the same call, so report a definite failure here.
        (false, true) => {
            ExecuteError::NoLeader { reason: "one of the groups has not answered".to_owned() }
        }
        _ => error,
    })
}

/// Like [`result_for_all`], for the operations of one client.
///
/// If one of the client's writes has been answered, all answers are kept, and only the unanswered operations get an
/// error. Returning one error for all operations could lose data, because the answer to a pop is the only copy of the
/// popped element.
fn result_for_client(ops: &mut [Progress], cause: &ExecuteError) -> Result<Answers, ExecuteError> {
    if ops.iter().any(|op| op.may_have_written && op.answer.is_some()) {
        for op in ops.iter_mut().filter(|op| op.answer.is_none()) {
            op.answer = Some(reply_in_partly_executed_pipeline(op.error.as_ref().unwrap_or(cause)));
        }
    }
    result_for_all(ops, cause)
}

/// The reply for a command that has failed with `error`, in a pipeline of which some write has been executed.
///
/// The error code is `UNKNOWNRESULT` even if the command was definitely refused. After `TRYAGAIN` or `CLUSTERDOWN`,
/// some clients repeat the whole pipeline, which would execute the earlier write twice. The message includes the reason
/// for the refusal, so that an operator can tell overload from a lost reply.
fn reply_in_partly_executed_pipeline(error: &ExecuteError) -> Answer {
    let explanation = if error.may_have_taken_effect() {
        String::new()
    } else {
        let refusal = error.to_string().replace(['\r', '\n'], " ");
        format!(". Part of this pipeline was executed, and the rest has failed: {refusal}")
    };
    Answer::Reply(format!("-UNKNOWNRESULT {UNKNOWN_RESULT}{explanation}\r\n").as_str().into())
}
