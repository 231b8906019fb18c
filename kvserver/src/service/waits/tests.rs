//! Tests of the queue of blocked clerks. Each test calls the methods that the queue's thread would call, and passes in
//! the time.

use super::*;

fn call(clerks: &mut WaitingClerks, step: WaitStep) -> Receiver<WaitReply> {
    let (sender, reply) = unbounded();
    let slot = Completion::new(move |bytes: Option<Vec<u8>>| {
        if let Some(bytes) = bytes {
            sender.send(codec::decode(&bytes).unwrap()).unwrap();
        }
    });
    clerks.on_call(WaitCall { ticket: 7, step }, slot);
    reply
}

#[virtual_time::test]
fn the_call_of_a_blocked_clerk_gets_no_reply_before_the_hold_time_has_passed() {
    let mut clerks = WaitingClerks {
        listeners: Arc::default(),
        events: unbounded().0,
        by_ticket: HashMap::new(),
        deadlines: BTreeSet::new(),
        bytes: 0,
    };
    let join = WaitStep::Join(vec!["BLPOP".into(), "q".into(), "0".into()]);
    assert_eq!(call(&mut clerks, join).try_recv(), Ok(WaitReply::Probe));

    let asked = Instant::now();
    let reply = call(&mut clerks, WaitStep::Report { is_ready: false });
    clerks.pass_deadlines(asked + HOLD * 9 / 10);
    assert_eq!(reply.try_recv().ok(), None);

    clerks.pass_deadlines(Instant::now() + HOLD);
    assert_eq!(reply.try_recv(), Ok(WaitReply::Sleep));
}
