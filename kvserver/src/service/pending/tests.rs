//! Whether a request waits, is retried or ends after each kind of reply.

use oarlock_keyspace::{Bytes, Op};

use super::*;
use crate::service::request::Action;

const LEADER: Option<PeerId> = Some(PeerId(1));

/// A write with this many attempts in flight, each to the leader of another term.
fn sent(attempts: u32) -> PendingRequest {
    let key = Bytes::from(b"k");
    let write = ServiceRequest::new(Action::Execute(vec![Op::GetDel { key }]), None);
    let mut request = PendingRequest::new(write, Box::new(drop));
    (1..=attempts).for_each(|attempt| send(&mut request, attempt));
    request
}

fn send(request: &mut PendingRequest, attempt: u32) {
    let leader = (Term::from(attempt), LEADER);
    let sent = request.begin_attempt(leader, &Arc::new(RequestIds::default()), &Pauses::default());
    assert!(matches!(sent, Attempt::Send(_, number) if number == attempt));
}

#[virtual_time::test]
fn busy_or_full_leader_ends_a_request_only_if_no_other_attempt_may_execute() {
    for rejection in [KvReply::Busy, KvReply::NoSpace] {
        let rejection = || Some(rejection.clone());
        assert!(matches!(sent(1).on_reply(1, rejection()), AfterReply::End(Err(_))));

        let mut lost = sent(1);
        assert_eq!(lost.on_reply(1, None), AfterReply::Retry(RETRY_PAUSE));
        send(&mut lost, 2);
        assert_eq!(lost.on_reply(2, rejection()), AfterReply::Retry(RETRY_PAUSE));

        // The first attempt is still in flight, perhaps to a leader that never answers.
        assert_eq!(sent(2).on_reply(2, rejection()), AfterReply::Retry(RETRY_PAUSE));
    }
}

#[virtual_time::test]
fn a_paused_request_is_postponed_after_a_while_and_only_if_no_other_attempt_may_execute() {
    let postponing = || vec![crate::Answer::Error(crate::OpError::Deferred)].into();
    let paused = || Some(KvReply::Answers(RequestOutcome::Paused(postponing()).into()));
    let old = |attempts| {
        let mut request = sent(attempts);
        request.added_at -= PAUSED_MAX;
        request
    };
    assert_eq!(
        old(1).on_reply(1, paused()),
        AfterReply::End(Ok(RequestOutcome::Answered(postponing())))
    );
    assert_eq!(old(2).on_reply(2, paused()), AfterReply::Retry(RETRY_PAUSE));

    let mut young = sent(1);
    young.added_at += Duration::from_secs(600);
    assert_eq!(young.on_reply(1, paused()), AfterReply::Retry(RETRY_PAUSE));
}

#[virtual_time::test]
fn no_second_attempt_goes_to_a_leader_that_has_not_replied() {
    let ids = Arc::new(RequestIds::default());
    let not_leader = || Some(KvReply::NotLeader { leader: None });
    let mut request = sent(2);
    request.on_reply(1, not_leader());
    let last = (2, LEADER);
    assert!(matches!(request.begin_attempt(last, &ids, &Pauses::default()), Attempt::InFlight));
    request.on_reply(2, not_leader());
    assert!(matches!(request.begin_attempt(last, &ids, &Pauses::default()), Attempt::Send(_, 3)));
}

#[virtual_time::test]
fn a_write_is_not_sent_after_a_pause_of_its_node() {
    let pauses = Pauses::default();
    let ids = Arc::new(RequestIds::default());
    let get = ServiceRequest::new(Action::Execute(vec![Op::Get { key: "k".into() }]), None);
    let mut read = PendingRequest::new(get, Box::new(drop));
    let mut write = sent(1);

    pauses.last_end(Instant::now() + Duration::from_secs(20)).unwrap();
    assert!(matches!(write.begin_attempt((2, LEADER), &ids, &pauses), Attempt::Outdated));
    assert!(matches!(read.begin_attempt((2, LEADER), &ids, &pauses), Attempt::Send(..)));
}

#[virtual_time::test]
fn forgotten_request_waits_for_its_other_attempts() {
    let mut request = sent(2);
    let forgotten = || Some(KvReply::Refused(Refused::Forgotten));
    assert_eq!(request.on_reply(2, forgotten()), AfterReply::Wait);
    let unknown = ExecuteError::UnknownResult { id: None, term: 2 };
    assert_eq!(request.on_reply(1, forgotten()), AfterReply::End(Err(unknown)));
}

#[virtual_time::test]
fn request_gets_a_new_session_only_if_no_attempt_may_have_executed() {
    let no_session = || Some(KvReply::Refused(Refused::NoSession { renew_at: 7 }));
    let mut request = sent(2);
    assert_eq!(request.on_reply(1, no_session()), AfterReply::Wait);
    assert_eq!(request.on_reply(2, no_session()), AfterReply::Retry(Duration::ZERO));
    assert!(request.request_id.is_none());

    let mut request = sent(2);
    assert_eq!(request.on_reply(1, None), AfterReply::Retry(RETRY_PAUSE));
    assert!(matches!(request.on_reply(2, no_session()), AfterReply::End(Err(_))));
}
