//! Generates a pseudo-random log for two groups from a fixed seed. The tests of each released feature level hash the
//! outcome, and compare the hash (the *digest*) with the one that the release produced.
//!
//! The digest covers each encoded request, each encoded reply, and the snapshots. From feature level 3 on, it also
//! covers the costs that the store charges for commands, and the store's own digests of its state. The clients send no
//! scripts, because this crate can be built without scripting.

use oarlock_keyspace::Charges;
use oarlock_kvserver::sharding::{CHUNKS, CURSORS_PER_SLOT, LEASES};
use oarlock_kvserver::{KvReply, LeaseUpdate, Receipt, Timestamp};
use oarlock_raft::{PeerId, StateMachine as _};
use oarlock_rpc::codec::Wire;
use oarlock_storage::Payload;
use oarlock_sync::random::SplitMix64;

use super::digests::Digest;
use super::*;
use crate::migrator::migration::Goal;
use crate::placement::Placement;
use crate::replicas::desired::{Founding, PLACED_BY_CONTROLLER, PlacementStep};

pub(super) const PAGE_BYTES: u32 = 1500;

/// The slot of this tag stays at the first group.
pub(super) const STAYING_TAG: &str = "{b}";

/// A group takes a snapshot, and restarts from it, after every so many of its entries.
const SNAPSHOT_INTERVAL: u64 = 5;

/// What the log of each level must reach.
const CASES: [&str; 16] = [
    "a broadcast",
    "a change of settings",
    "a clerk's duplicate",
    "a lease",
    "a lease at the new group",
    "a flush during a move",
    "a kept move",
    "a page of a scan",
    "a page with chunks",
    "a postponed command",
    "a postponed fast attempt",
    "a read",
    "a refused change",
    "a request that has passed no router",
    "an ack or nack at the new group",
    "an operation at the wrong group",
];

/// One group, and its entries.
pub(super) struct Replica {
    pub(super) machine: KvMachine,
    /// A replica that never restarts. Its state must have the same digest.
    twin: KvMachine,
    pub(super) log: Vec<Entry>,
}

pub(super) struct Run {
    /// Templates for the clients' commands. `@` stands for a hash tag, `#` for a number, and `%` for a long element.
    commands: &'static str,
    /// Is called before each request of [`serve_clients`](Self::serve_clients).
    pub(super) before_request: fn(&mut Self),
    replicas: [Replica; 2],
    pub(super) random: SplitMix64,
    pub(super) now: Duration,
    numbering: Numbering,
    /// The receipts for popped elements whose leases are still open. All of them belong to the slot of [`TAG`].
    pub(super) receipts: Vec<Receipt>,
    pub(super) digest: Digest,
    reached: BTreeSet<&'static str>,
}

impl Run {
    pub(super) fn new(seed: u64, commands: &'static str) -> Self {
        Self {
            commands,
            before_request: |_| {},
            replicas: [FIRST, SECOND].map(|id| Replica {
                machine: new_machine(id),
                twin: new_machine(id),
                log: Vec::new(),
            }),
            random: SplitMix64::new(seed),
            now: Duration::from_secs(2_000_000_000),
            numbering: Numbering::new(7),
            receipts: Vec::new(),
            digest: Digest(0),
            reached: BTreeSet::new(),
        }
    }

    pub(super) fn replica(&mut self, group: GroupId) -> &mut Replica {
        &mut self.replicas[usize::from(group != FIRST)]
    }

    pub(super) fn mark_if(&mut self, case: &'static str, is_reached: bool) {
        if is_reached {
            self.reached.insert(case);
        }
    }

    pub(super) fn timestamp(&mut self) -> Timestamp {
        self.now += Duration::from_millis(7);
        NodeClock::default().timestamp(1, Now { monotonic: self.now, wall: self.now })
    }

    fn note(&mut self, entry: &[u8], answers: &Answers) {
        self.digest.write(entry);
        self.digest.write(&codec::encode(&KvReply::Answers(answers.clone())).unwrap());
    }

    /// Applies a request, or an entry of maintenance.
    pub(super) fn apply(&mut self, group: GroupId, entry: &impl Wire) -> Answers {
        let data: Payload = codec::encode(entry).unwrap().into();
        let replica = self.replica(group);
        let index = replica.log.len() as u64 + 1;
        let answers = replica.machine.apply_entry_at(index, &data).unwrap().unwrap();
        replica.twin.apply_entry_at(index, &data).unwrap().unwrap();
        let tag = EntryKind::Command.tag();
        replica.log.push(Entry { id: EntryId::new(index, 1), tag, data: data.clone() });

        if replica.machine.level() >= Level::THREE {
            let Charges { steps, bytes, steps_max, bytes_max, .. } =
                replica.machine.keyspace().charges;
            self.digest
                .write([steps, bytes, steps_max, bytes_max].map(u64::to_le_bytes).as_flattened());
        }
        if index.is_multiple_of(SNAPSHOT_INTERVAL) {
            self.restart(group);
        }
        self.note(&data, &answers);
        answers
    }

    pub(super) fn restart(&mut self, group: GroupId) {
        let replica = self.replica(group);
        let snapshot = replica.machine.to_bytes();
        replica.machine = new_machine(group);
        replica.machine.replace_by(&snapshot).unwrap();

        let [restarted, replayed] = [&mut replica.machine, &mut replica.twin]
            .map(|machine| oarlock_raft::Digest::of(machine.view().unwrap()).unwrap());
        assert_eq!(restarted, replayed, "{group}, entry {}", replica.log.len());
        if replica.machine.level() >= Level::THREE {
            self.digest.write(restarted.to_string().as_bytes());
        }
        self.digest.write(&snapshot);
    }

    /// Executes `ops` as a leader does: outside the log if they only read.
    pub(super) fn send(&mut self, group: GroupId, ops: Vec<Op>) -> Answers {
        let seq = self.replica(group).log.len() as u64 + 1;
        let client = ClientId { born: 0, nonce: 1 };
        let mut request = Request { client, seq, acked_below: seq, ops };
        let timestamp = self.timestamp();

        if request.ops.iter().all(Op::is_read) {
            let answers = self.replica(group).machine.read_at(&request.ops, &timestamp);
            self.note(&codec::encode(&request).unwrap(), &answers);
            self.reached.insert("a read");
            return answers;
        }
        request.timestamp(timestamp);
        self.apply(group, &request)
    }

    /// Sends `command` as a router does, and returns the group's only answer.
    fn route(&mut self, group: GroupId, command: &ShardCommand, batch: Option<Batch>) -> Answer {
        let call = codec::encode(command).unwrap().into();
        let mut ops = vec![Op::Sharded { writes: !command.is_read(), call }];
        ops.extend(batch.map(Op::Batch));
        self.send(group, ops)[0].clone()
    }

    pub(super) fn call(&mut self, group: GroupId, command: &ShardCommand) -> ShardOutput {
        output_of(&self.route(group, command, None))
    }

    fn ask_controller(&mut self, command: &ShardCommand) -> Placement {
        match self.call(FIRST, command) {
            ShardOutput::Placement(placement) => placement,
            output => panic!("{command:?} was answered with {output:?}"),
        }
    }

    /// A command on a key with either tag, and its slot.
    fn any_command(&mut self) -> (u16, Op) {
        let tag = self.random.pick(&[TAG, TAG, STAYING_TAG]);
        let template = self.random.pick(&self.commands.split("; ").collect::<Vec<_>>());
        let fill = |word: &str| {
            let number = self.random.below(30);
            let word = word.replace('@', tag).replace('#', &number.to_string());
            word.replace('%', &format!("{number:0300}"))
        };
        let words: Vec<String> = template.split(' ').map(fill).collect();
        (key_slot(tag.as_bytes()), command(&words.join(" ")))
    }

    /// Lets clients send one request, to a group that may not own their keys.
    fn serve_clients(&mut self) {
        (self.before_request)(self);
        let group = self.random.pick(&[FIRST, SECOND]);
        match self.random.below(16) {
            0 => self.broadcast(group),
            1 => self.scan(group),
            2 => self.send_as_clerk(group),
            3 => self.update_lease(group),
            4 => {
                let answers = self.send(group, vec![increment(TAG)]);
                let is_refused = matches!(*answers, [NOT_ROUTED, Answer::Integer(_)]);
                self.mark_if("a request that has passed no router", is_refused);
            }
            _ => self.send_batch(group, Vec::new()),
        }
    }

    /// Sends a pipeline that begins with `ops`, and the pipelines and transactions of other clients.
    fn send_batch(&mut self, group: GroupId, mut ops: Vec<(u16, Op)>) {
        let mut batch = Batch::default();
        batch.takes_leases = true;
        batch.push(ops.len(), false);
        for _ in 0..2 {
            ops.extend([self.any_command(), self.any_command()]);
            batch.push(2, self.random.chance(1, 5));
        }
        let slots: Vec<u16> = ops.iter().map(|(slot, _)| *slot).collect();

        let command = ShardCommand::Ops { ops, request_id: None };
        let output = output_of(&self.route(group, &command, Some(batch)));
        for (slot, answer) in slots.into_iter().zip(output.answers()) {
            self.mark_if("an operation at the wrong group", *answer == NOT_ROUTED);
            if let (true, Answer::Leased(leased)) = (slot == tag_slot(), answer) {
                self.receipts.push(leased.receipt);
                self.reached.insert("a lease");
            }
        }
    }

    /// Settles the oldest lease, if there is one.
    fn update_lease(&mut self, group: GroupId) {
        let Some(&receipt) = self.receipts.first() else { return };
        let update = self.random.pick(&[LeaseUpdate::Ack, LeaseUpdate::Nack]);
        let ops = vec![(tag_slot(), Op::UpdateLease { receipt, update })];

        let output = self.call(group, &ShardCommand::Ops { ops, request_id: None });
        if output.answers() != [NOT_ROUTED] {
            self.receipts.remove(0);
        }
        let was_pending = output.answers() == [Answer::Integer(1)];
        self.mark_if("an ack or nack at the new group", was_pending && group == SECOND);
    }

    fn broadcast(&mut self, group: GroupId) {
        let op = match self.random.below(3) {
            0 => Op::DbSize,
            1 => Op::Keys { pattern: "*".into() },
            _ => command("RANDOMKEY"),
        };
        let output = self.call(group, &ShardCommand::Broadcast(op));
        self.mark_if("a broadcast", matches!(output, ShardOutput::Broadcast { .. }));
    }

    fn scan(&mut self, group: GroupId) {
        let slot = self.random.pick(&[0, tag_slot()]);
        let cursor = u64::from(slot) * CURSORS_PER_SLOT;
        let ops = vec![(slot, Op::Scan { cursor, count: 1000, pattern: None })];
        let output = self.call(group, &ShardCommand::Ops { ops, request_id: None });
        self.mark_if("a page of a scan", matches!(output.answers(), [Answer::Page { .. }]));
    }

    /// Sends a clerk's request twice. The first time, it is sent as a *fast attempt*, which has only a small budget of
    /// work. The request also asks for its fencing token.
    fn send_as_clerk(&mut self, group: GroupId) {
        let ops = vec![(tag_slot(), increment(TAG)), (tag_slot(), Op::Index)];
        let request_id = Some(self.numbering.next(self.now.as_micros() as u64));
        let command = ShardCommand::Ops { ops, request_id };

        let first = self.route(group, &command, Some(Batch::fast_attempt()));
        let second = self.route(group, &command, None);
        let is_executed = matches!(output_of(&first).answers(), [Answer::Integer(_), _]);
        self.mark_if("a clerk's duplicate", is_executed && first == second);
    }

    /// Sends commands that exceed the small budget of work with which a request is first tried. They are sent both as a
    /// clerk's request, and as a transaction in a batch.
    fn send_long_work(&mut self, group: GroupId) {
        let mut ops = vec![(tag_slot(), increment(TAG))];
        ops.extend(vec![(tag_slot(), Op::Keys { pattern: vec![b'x'; 1000].into() }); 110]);
        let mut batch = Batch::default();
        batch.push(ops.len(), true);

        let request_id = Some(self.numbering.next(self.now.as_micros() as u64));
        let clerk_command = ShardCommand::Ops { ops: ops.clone(), request_id };
        let answer = self.route(group, &clerk_command, Some(Batch::fast_attempt()));
        self.mark_if("a postponed fast attempt", answer == Answer::Error(OpError::NeedsSlowSlot));
        self.route(group, &clerk_command, None);

        let router_command = ShardCommand::Ops { ops, request_id: None };
        let output = output_of(&self.route(group, &router_command, Some(batch.clone())));
        self.mark_if("a postponed command", output.answers()[0].is_postponed());
        batch.takes_slow_slot = true;
        self.route(group, &router_command, Some(batch));
    }

    /// Changes settings or users at the first group, and passes them on.
    pub(super) fn configure(&mut self, line: &str) {
        let output = self.call(FIRST, &ShardCommand::Broadcast(command(line)));
        if let ShardOutput::Configured { settings, .. }
        | ShardOutput::ConfiguredFor { settings, .. } = output
        {
            self.call(SECOND, &ShardCommand::AdoptSettings(settings));
            self.reached.insert("a change of settings");
        }
    }

    /// Sends at most `steps_max` steps of `migration`. Clients send requests between the steps that migrate the slot of
    /// `TAG`.
    fn migrate(&mut self, migration: &mut Migration, steps_max: usize) {
        for _ in 0..steps_max {
            let Some((group, Command::Step(slot_move, step))) = migration.call() else { return };
            if slot_move.slots.contains(&tag_slot()) {
                self.serve_clients();
            }
            if let Step::Install(page) = &step {
                let has_chunks = page.records.iter().any(|record| record.key.space() == CHUNKS);
                self.mark_if("a page with chunks", has_chunks);
            }
            match self.call(group, &ShardCommand::Step(slot_move, step)) {
                ShardOutput::Progress(progress) => migration.advance(progress).unwrap(),
                output => panic!("expected the progress of a move, got {output:?}"),
            }
        }
    }

    pub(super) fn finish(&mut self, mut migrations: Vec<Migration>) -> Vec<Migration> {
        for migration in &mut migrations {
            self.migrate(migration, usize::MAX);
        }
        migrations
    }

    /// Applies each kind of `PlacementStep` to the desired placement of the replicas. The last step was planned from an
    /// outdated version of that placement.
    fn place_second_group(&mut self) {
        let [one, two, three, four] = [1, 2, 3, 4].map(PeerId);
        let founding = Founding { founder: one, processes: [(one, 11), (two, 22)].into() };
        let steps = [
            PlacementStep::Found(SECOND, founding),
            PlacementStep::Open(SECOND),
            PlacementStep::Adopt(SECOND, [three].into()),
            PlacementStep::Drain([two, three].into()),
            PlacementStep::Replace { group: SECOND, old: two, node: four },
            PlacementStep::Drop(SECOND, three),
            PlacementStep::Add(SECOND, two),
            PlacementStep::Forget(three),
        ];
        for (version, step) in (0..).zip(steps) {
            self.ask_controller(&ShardCommand::Reconcile { version, step });
        }

        let late = ShardCommand::Reconcile { version: 0, step: PlacementStep::Open(SECOND) };
        let output = self.call(FIRST, &late);
        self.mark_if("a refused change", matches!(output, ShardOutput::Failed(_)));
    }

    pub(super) fn change(&mut self, settled: u64, change: GroupChange) -> Placement {
        let members = vec![PLACED_BY_CONTROLLER.to_owned()];
        self.ask_controller(&ShardCommand::Change { settled, change, members })
    }

    fn add_second_group(&mut self) {
        let placement = self.change(1, GroupChange::Add(1));
        self.place_second_group();
        self.send_batch(FIRST, vec![(tag_slot(), command(&format!("BLPOP {TAG}list 0")))]);

        self.finish(Migration::all(&placement, PAGE_BYTES));
        let leases = self.replica(SECOND).machine.keyspace().tree.totals()[LEASES].records;
        self.mark_if("a lease at the new group", leases > 0);
        self.update_lease(SECOND);
        self.call(FIRST, &ShardCommand::Settle(2));
    }

    /// Begins to move the tag's slot back to the first group, and withdraws that.
    fn withdraw_a_move(&mut self) {
        let placement = self.change(2, GroupChange::Move(tag_slot()..tag_slot() + 1, FIRST));
        self.migrate(&mut Migration::all(&placement, PAGE_BYTES).remove(0), 6);

        let flush = self.call(FIRST, &ShardCommand::Broadcast(command("FLUSHALL")));
        self.mark_if("a flush during a move", flush.answers() == [NOT_ROUTED]);

        self.ask_controller(&ShardCommand::Withdraw { settled: 2, reason: "no room".to_owned() });
        let withdrawn = self.finish(Migration::of(placement.moves(), Goal::Withdraw, PAGE_BYTES));
        let kept = withdrawn[0].kept().to_vec();
        self.mark_if("a kept move", !kept.is_empty());

        self.finish(Migration::of(placement.to_discard(&kept), Goal::Discard, PAGE_BYTES));
        self.call(FIRST, &ShardCommand::SettleWithdrawn { num: 3, kept });
    }

    /// Runs client requests while a second group is added, and then while another slot migration is started and rolled
    /// back. `after_move` is called between the two.
    pub(super) fn move_and_withdraw(&mut self, after_move: fn(&mut Self)) {
        (0..60).for_each(|_| self.send_batch(FIRST, Vec::new()));

        self.add_second_group();
        self.send_long_work(SECOND);
        after_move(self);
        (0..60).for_each(|_| self.serve_clients());
        self.withdraw_a_move();

        // The leases that are still pending return to their keys.
        self.now += Duration::from_secs(11);
        (0..30).for_each(|_| self.serve_clients());
        self.call(FIRST, &ShardCommand::Script("0".repeat(40).as_str().into()));
        self.ask_controller(&ShardCommand::Placement);
        self.change(3, GroupChange::Replicas(Some(3)));
        self.change(3, GroupChange::Cancel);
        for group in [FIRST, SECOND] {
            self.restart(group);
        }
    }

    /// Checks that the generated log has exercised the cases that all feature levels share, and the cases in `more`.
    /// The digest detects a change only in cases that the log contains.
    #[track_caller]
    pub(super) fn assert_reached(&self, more: &[&str]) {
        let cases = CASES.iter().chain(more);
        let missed: Vec<_> = cases.filter(|case| !self.reached.contains(**case)).collect();
        assert!(missed.is_empty(), "the log has not reached {missed:?}");
    }
}

pub(super) fn command(line: &str) -> Op {
    let words = line.split(' ').map(Into::into).collect();
    Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words }
}

pub(super) fn output_of(answer: &Answer) -> ShardOutput {
    match answer {
        Answer::Bytes(output) => codec::decode(output).unwrap(),
        answer => panic!("a group answered with {answer:?}"),
    }
}
