//! Whether a request waits, is retried or ends after each kind of reply.

use oarlock_keyspace::{Answer, Answers, Bytes, Op, OpError};
use oarlock_raft::{PeerId, Term};
use oarlock_sessions::table::Refused;

use super::*;
use crate::service::request::{Action, RequestOutcome};
use crate::service::timing::RETRY_PAUSE;

const LEADER: Option<PeerId> = Some(PeerId(1));

const PATH: PathStatus =
    PathStatus { leader: (1, LEADER), is_transferring: false, is_cut_off: false, detours: 2 };

/// A write from a front end. Each of its attempts is sent to the leader of a new term.
struct Write {
    request: PendingRequest,
    ids: Arc<RequestIds>,
    term: Term,
}

impl Write {
    fn new() -> Self {
        let key = Bytes::from(b"k");
        let mut write = ServiceRequest::new(Action::Execute(vec![Op::GetDel { key }]), None);
        write.admitted_at = Some(Instant::now());
        Self { request: PendingRequest::new(write, Box::new(drop)), ids: Arc::default(), term: 0 }
    }

    fn begin(&mut self, is_leader_working: bool) -> NextStep {
        let leader = (self.term, LEADER);
        self.request.begin_attempt(leader, is_leader_working, &self.ids, Instant::now())
    }

    fn send(&mut self) -> (Arc<ServiceRequest>, Attempt) {
        self.term += 1;
        let NextStep::Send(sent, attempt) = self.begin(false) else { panic!("nothing is sent") };
        (sent, attempt)
    }

    fn exchange(&mut self, reply: Option<KvReply>) -> AfterReply {
        let (_, attempt) = self.send();
        self.request.on_reply(attempt, reply)
    }
}

fn deferred() -> Answers {
    vec![Answer::Error(OpError::Deferred)].into()
}

fn goes_back() -> AfterReply {
    AfterReply::End(Ok(RequestOutcome::Answered(deferred())))
}

/// Waits until hedges are due, and returns the indexes of the nodes through which they are sent.
fn hedges_in_a_while(requests: &PendingRequests, path: PathStatus) -> Vec<usize> {
    std::thread::sleep(requests.probe_interval * HEDGE_AFTER_PROBES);
    requests.begin_probe(path).iter().map(|it| it.detour).collect()
}

fn no_session(renew_at: u64) -> KvReply {
    KvReply::Refused(Refused::NoSession { renew_at })
}

#[virtual_time::test]
fn busy_or_full_leader_ends_a_request_only_if_no_other_attempt_may_execute() {
    for rejection in [KvReply::Busy, KvReply::NoSpace] {
        let rejection = || Some(rejection.clone());
        assert!(matches!(Write::new().exchange(rejection()), AfterReply::End(Err(_))));

        let mut lost = Write::new();
        assert_eq!(lost.exchange(None), AfterReply::Retry(RETRY_PAUSE));
        assert_eq!(lost.exchange(rejection()), AfterReply::Retry(RETRY_PAUSE));

        let mut unanswered = Write::new();
        unanswered.send();
        assert_eq!(unanswered.exchange(rejection()), AfterReply::Retry(RETRY_PAUSE));
    }
}

/// If the leader did not count as awaited, a request that times out between two attempts would wrongly report that
/// there is no leader.
#[virtual_time::test]
fn a_leader_that_sends_a_request_back_is_still_awaited() {
    let mut write = Write::new();
    write.exchange(Some(KvReply::Superseded));
    assert_eq!(write.request.awaited_leader(), LEADER);
    write.exchange(Some(KvReply::NotLeader { leader: None }));
    assert_eq!(write.request.awaited_leader(), None);
}

#[virtual_time::test]
fn a_paused_request_returns_to_its_front_end_once_it_is_late() {
    let paused = || Some(KvReply::Answers(RequestOutcome::Paused(deferred()).into()));
    let mut write = Write::new();
    assert_eq!(write.exchange(paused()), AfterReply::Retry(RETRY_PAUSE));

    let (_, first) = write.send();
    let (_, second) = write.send();
    std::thread::sleep(LATE_AFTER);
    assert_eq!(write.request.on_reply(first, paused()), AfterReply::Retry(RETRY_PAUSE));
    assert_eq!(write.request.on_reply(second, paused()), goes_back());
}

#[virtual_time::test]
fn no_second_attempt_goes_to_a_leader_that_has_not_replied() {
    let not_leader = || Some(KvReply::NotLeader { leader: None });
    let mut write = Write::new();
    let (_, first) = write.send();
    let (_, second) = write.send();
    write.request.on_reply(first, not_leader());
    assert!(matches!(write.begin(false), NextStep::InFlight));
    write.request.on_reply(second, not_leader());
    assert!(matches!(write.begin(false), NextStep::Send(..)));
}

#[virtual_time::test]
fn a_late_write_in_doubt_is_cancelled_under_its_request_id() {
    let mut write = Write::new();
    let (original, _) = write.send();
    std::thread::sleep(LATE_AFTER);

    write.term += 1;
    let NextStep::Send(cancellation, attempt) = write.begin(true) else { panic!("it went back") };
    assert!(cancellation.ops().is_empty());
    assert_eq!((cancellation.client, cancellation.number), (original.client, original.number));
    let cancelled = Some(KvReply::Answers(Vec::new().into()));
    assert_eq!(write.request.on_reply(attempt, cancelled), goes_back());
}

#[virtual_time::test]
fn a_late_write_that_was_executed_gets_its_answers() {
    let answers = || Answers::from(vec![Answer::Nil]);
    let mut write = Write::new();
    write.exchange(None);
    std::thread::sleep(LATE_AFTER);

    let remembered = || Some(KvReply::Answers(answers()));
    assert_eq!(write.exchange(remembered()), AfterReply::Retry(Duration::ZERO));
    let answered = AfterReply::End(Ok(RequestOutcome::Answered(answers())));
    assert_eq!(write.exchange(remembered()), answered);
}

#[virtual_time::test]
fn a_late_write_returns_to_its_front_end_at_once_only_if_the_leader_is_working() {
    let mut write = Write::new();
    std::thread::sleep(LATE_AFTER);

    // A lost cancellation does not put the write in doubt.
    assert_eq!(write.exchange(None), AfterReply::Retry(RETRY_PAUSE));
    assert!(matches!(write.begin(true), NextStep::GoBack));
}

#[virtual_time::test]
fn a_write_of_this_process_is_never_late() {
    let ops = vec![Op::GetDel { key: "k".into() }];
    let request = ServiceRequest::new(Action::Execute(ops), None);
    let mut write = Write { request: PendingRequest::new(request, Box::new(drop)), ..Write::new() };
    std::thread::sleep(LATE_AFTER);
    assert!(matches!(write.begin(true), NextStep::Send(sent, _) if sent.ops().len() == 1));
}

#[virtual_time::test]
fn forgotten_request_waits_for_its_other_attempts() {
    let forgotten = || Some(KvReply::Refused(Refused::Forgotten));
    let mut write = Write::new();
    let (_, first) = write.send();
    assert_eq!(write.exchange(forgotten()), AfterReply::Wait);
    let unknown = ExecuteError::UnknownResult { id: None, term: 2 };
    assert_eq!(write.request.on_reply(first, forgotten()), AfterReply::End(Err(unknown)));
}

#[virtual_time::test]
fn a_write_that_is_not_in_doubt_continues_in_a_new_session() {
    let mut write = Write::new();
    let (_, first) = write.send();
    assert_eq!(write.exchange(Some(no_session(7))), AfterReply::Wait);
    let after_reply = write.request.on_reply(first, Some(no_session(7)));
    assert_eq!(after_reply, AfterReply::Retry(Duration::ZERO));
    assert_eq!(write.send().0.client.born, 7);
}

#[virtual_time::test]
fn a_write_in_doubt_continues_only_in_a_session_born_before_its_first_attempt() {
    let mut write = Write::new();
    write.request.applied_before = 5;
    write.exchange(None);
    assert_eq!(write.exchange(Some(no_session(7))), AfterReply::Retry(Duration::ZERO));

    let (sent, attempt) = write.send();
    assert_eq!(sent.client.born, 5);
    let unknown = ExecuteError::UnknownResult { id: None, term: 3 };
    assert_eq!(write.request.on_reply(attempt, Some(no_session(8))), AfterReply::End(Err(unknown)));
}

#[virtual_time::test]
fn a_request_is_hedged_only_if_the_leader_answers_no_probe_and_no_bytes_move() {
    let requests = PendingRequests::new(LATE_AFTER);
    let Write { request, ids, .. } = Write::new();
    requests.begin_attempt(requests.add(request).unwrap(), PATH.leader, &ids);

    assert!(hedges_in_a_while(&requests, PathStatus { is_transferring: true, ..PATH }).is_empty());
    for workload in [Workload::Usual, Workload::Working] {
        requests.on_workload(PATH.leader, workload);
        assert!(requests.begin_probe(PATH).is_empty());
        std::thread::sleep(requests.probe_interval);
        assert!(requests.begin_probe(PATH).is_empty(), "one probe without an answer is no silence");
    }
    assert_eq!([(); 3].map(|()| hedges_in_a_while(&requests, PATH)), [vec![0], vec![1], vec![]]);
}

/// The slow command may have nothing to do with the change, which waits because the node is cut off from a group.
#[virtual_time::test]
fn a_change_of_settings_is_hedged_even_if_the_node_reports_a_slow_command() {
    let Write { mut request, ids, .. } = Write::new();
    request.involves_other_groups = true;
    let requests = PendingRequests::new(LATE_AFTER);
    requests.begin_attempt(requests.add(request).unwrap(), PATH.leader, &ids);

    std::thread::sleep(requests.probe_interval * HEDGE_ANYWAY_AFTER_PROBES);
    requests.on_workload(PATH.leader, Workload::Working);
    assert_eq!(requests.begin_probe(PATH).len(), 1);
}

#[virtual_time::test]
fn a_failed_hedge_does_not_end_a_change_of_settings() {
    let failure = || Some(KvReply::Answers(vec![Answer::Nil].into()));
    let mut write = Write::new();
    write.request.is_failure = |_| true;
    let (_, original) = write.send();
    let (_, _, hedge) = write.request.begin_hedge(Duration::ZERO, 2, Instant::now()).unwrap();

    assert_eq!(write.request.on_reply(hedge, failure()), AfterReply::Wait);
    assert!(matches!(write.request.on_reply(original, failure()), AfterReply::End(Ok(_))));
}

#[virtual_time::test]
fn a_short_deduplicated_change_of_settings_is_hedged_even_during_a_transfer() {
    for (len, is_deduplicated, hedges) in [(100, true, 1), (100, false, 0), (1 << 20, true, 0)] {
        let command = vec![7; len].into();
        let action = Action::CallShard { writes: true, has_long_answer: false, command };
        let mut request = PendingRequest::new(ServiceRequest::new(action, None), Box::new(drop));
        request.involves_other_groups = true;
        request.is_deduplicated = is_deduplicated;
        let requests = PendingRequests::new(LATE_AFTER);
        requests.begin_attempt(requests.add(request).unwrap(), PATH.leader, &Arc::default());

        let path = PathStatus { is_transferring: true, is_cut_off: true, ..PATH };
        assert_eq!(hedges_in_a_while(&requests, path).len(), hedges, "{len}, {is_deduplicated}");
    }
}

#[virtual_time::test]
fn a_request_that_is_not_deduplicated_is_hedged_only_if_a_link_is_cut() {
    let requests = PendingRequests::new(LATE_AFTER);
    let Write { mut request, ids, .. } = Write::new();
    request.is_deduplicated = false;
    requests.begin_attempt(requests.add(request).unwrap(), PATH.leader, &ids);

    assert!(hedges_in_a_while(&requests, PATH).is_empty());
    assert_eq!(hedges_in_a_while(&requests, PathStatus { is_cut_off: true, ..PATH }), [0]);
}

#[virtual_time::test]
fn a_cancellation_proves_nothing_about_a_write_that_is_not_deduplicated() {
    let mut write = Write::new();
    write.request.is_deduplicated = false;
    write.exchange(None);
    std::thread::sleep(LATE_AFTER);

    let unknown = ExecuteError::UnknownResult { id: None, term: 2 };
    let cancelled = Some(KvReply::Answers(Vec::new().into()));
    assert_eq!(write.exchange(cancelled), AfterReply::End(Err(unknown)));
}
