//! The RPC service that a node runs for each connection from a gateway. No handler blocks.

use std::sync::Arc;

use oarlock_kvserver::resp::gateway::{GatewayLink, GatewayUser};
use oarlock_kvserver::resp::{Forwarder, NotAllowed, Store};
use oarlock_kvserver::sharding::{FeedBatch, GroupClient, ServiceRequest};
use oarlock_kvserver::{Answer, KvReply, Level};
use oarlock_rpc::tcp::GatewayDetails;
use oarlock_rpc::{Completion, Denial, Service, URGENT_BYTES_MAX, UnknownMethod, codec};

use super::messages::{
    ANNOUNCE, BEAT, Beat, CHECK_PASSWORD, COMMAND, CROSS_SLOT, CallKind, ClusterKey,
    CrossSlotCommands, FEED_POLL, FENCED, FeedPoll, GROUP_CALL, GroupReport, LONG_FEED_POLL,
    Report, VERSION, split_trailer,
};
use super::replies::{ReplyLimit, shorten_feed_batch};
use super::requests::{self, Admitted};
use crate::config::GroupId;
use crate::node::local_groups::LocalGroups;
use crate::remote::new_identity;
use crate::replicas::observed::Figures;

/// The maximum number of outstanding calls on one connection. Additional calls get no reply. A gateway batches its
/// clients' commands, so it normally stays far below this limit.
const OPEN_CALLS_MAX: usize = 4096;

/// The service `Gateway`, for one connection.
pub(in crate::node) struct GatewayService {
    node: Arc<ServingNode>,
    /// Counts the outstanding calls: each call holds a clone of this `Arc` until it completes.
    open_calls: Arc<()>,
    /// Identifies this connection as a reader of the change feeds.
    reader: u64,
    /// The id that the gateway sends on both of its connections to this node, so that the node can tell that they
    /// belong together.
    gateway: Forwarder,
    /// The longest reply that the gateway can accept.
    reply_bytes_max: usize,
}

/// The state needed to answer a heartbeat. It is shared, because the reply may be sent later from a callback.
struct ServingNode {
    link: Arc<GatewayLink>,
    groups: Arc<LocalGroups>,
    store: Arc<dyn Store>,
    cluster_id: u64,
}

impl GatewayService {
    pub(in crate::node) fn new(
        link: Arc<GatewayLink>,
        groups: Arc<LocalGroups>,
        store: Arc<dyn Store>,
        cluster_id: u64,
        details: GatewayDetails,
    ) -> Self {
        let node = Arc::new(ServingNode { link, groups, store, cluster_id });
        let gateway = Forwarder::Gateway(details.id);
        let reply_bytes_max = details.reply_bytes_max.try_into().unwrap_or(usize::MAX);
        Self { node, open_calls: Arc::default(), reader: new_identity(), gateway, reply_bytes_max }
    }

    /// Wraps `reply`, so that the call counts as outstanding until it completes.
    fn counted(&self, reply: Completion) -> Completion {
        let open_call = Arc::clone(&self.open_calls);
        Completion::with_denial(move |verdict| {
            drop(open_call);
            match verdict {
                Ok(outcome) => reply.complete(outcome),
                Err(denial) => reply.deny(denial),
            }
        })
    }

    fn handle_beat(&self, args: &[u8], reply: Completion) {
        let Some((&VERSION, args)) = args.split_first() else {
            let release = env!("CARGO_PKG_VERSION");
            return reply.deny(Denial::new(format!(
                "this node has Oarlock {release}, and serves gateways of that release and the one before; \
                 upgrade the nodes before the gateways"
            )));
        };
        let Ok(beat) = codec::decode::<Beat>(args) else { return };

        let must_be_current = beat.must_be_current;
        let node = Arc::downgrade(&self.node);
        let answer = move || {
            if let Some(node) = node.upgrade() {
                node.answer(beat, reply);
            }
        };
        match self.node.link.user() {
            Ok(_) if must_be_current => {
                let first = &*self.node.groups.first_client;
                Store::catch_up(first, Box::new(|result| _ = result.map(|()| answer())));
            }
            Ok(_) => answer(),
            Err(NotAllowed::UsersUnknown) if must_be_current => {}
            Err(_) => self.node.link.after_users(answer),
        }
    }

    fn handle_group_call(&self, args: &[u8], reply: Completion) {
        let Some((args, kind, group)) = split_trailer(args) else { return };
        let ServingNode { link, groups, .. } = &*self.node;
        let server = groups.server(group);
        let holds_writes =
            server.is_some_and(|it| it.client().as_ref().back_pressure_until(None).is_some());
        let reply = Completion::new(move |bytes| {
            reply.complete(bytes.map(|it| with_flag(it, holds_writes)));
        });

        // An authentication failure is not reported here. The gateway learns of it from its next heartbeat.
        let admitted = link.user().ok().zip(groups.clients.present_or_departed(group));
        match (admitted, kind) {
            (Some((user, client)), CallKind::Request) => {
                self.handle_request(args, group, user, &client, reply);
            }
            (Some((user, client)), CallKind::Workload) => {
                let is_throttled = link.front().reply_budget().is_throttled(self.gateway);
                client.tell_workload(user.is_paused(), is_throttled, reply);
            }
            (None, CallKind::Request) => answer(reply, &KvReply::NotLeader { leader: None }),
            (None, CallKind::Workload) => {}
        }
    }

    fn handle_request(
        &self,
        args: &[u8],
        group: GroupId,
        user: GatewayUser,
        client: &GroupClient,
        reply: Completion,
    ) {
        let limits = self.node.store.size_limits();
        let Some(mut request) = ServiceRequest::from_call(args, limits) else {
            return answer(reply, &KvReply::TooLarge);
        };
        let Ok(admitted) = requests::admit(&mut request, group, &user, limits) else {
            return answer(reply, &KvReply::Answers(vec![Answer::Nil].into()));
        };
        if admitted.checked.is_paused {
            return answer(reply, &admitted.paused_reply());
        }
        let budget = Arc::clone(self.node.link.front().reply_budget());
        let must_wait = request.may_have_long_reply()
            && !budget.admit_request(self.gateway, request.is_repeatable());
        if must_wait || !self.can_check(group, &admitted) {
            return answer(reply, &KvReply::Superseded);
        }

        let limit = ReplyLimit {
            budget,
            gateway: self.gateway,
            bytes_max: self.reply_bytes_max,
            is_repeatable: request.is_repeatable(),
            form: admitted.form,
        };
        let clients = Arc::downgrade(&self.node.groups.clients);
        client.attempt_once(request, move |result| match (result, clients.upgrade()) {
            (Some(KvReply::Answers(answers)), Some(clients)) => {
                user.on_executed(&admitted.checked);
                admitted.finish(answers, &clients, move |answers| {
                    reply.complete(limit.encode(answers));
                });
            }
            (Some(KvReply::Answers(_)) | None, _) => {}
            (Some(refusal), _) => answer(reply, &refusal),
        });
    }

    /// Whether the state machine of `group` can be trusted to enforce the permissions for this request. Its copy of the
    /// ACL must be recent enough that it refuses every operation that this node has refused.
    fn can_check(&self, group: GroupId, admitted: &Admitted) -> bool {
        let has_users = |needed| {
            self.node.groups.figures(group).is_some_and(|it| it.settings_changes >= needed)
        };
        admitted.checked.needed_changes.is_none_or(has_users)
    }

    fn handle_feed_poll(&self, method: &str, args: &[u8], user: GatewayUser, reply: Completion) {
        let Ok(FeedPoll { group, interest, question }) = codec::decode(args) else { return };
        let Some(client) = self.node.groups.clients.present_or_departed(group) else { return };
        let must_be_short = method == FEED_POLL.name;
        let bytes_max = self.reply_bytes_max;
        client.read_feed(&question, (self.reader, interest), move |batch, selection| {
            let encode = |batch: &FeedBatch| user.select(batch, selection)?.encode().ok();
            let Some(encoded) = encode(batch) else { return };
            if must_be_short && encoded.len() > URGENT_BYTES_MAX {
                // After a denial, the gateway repeats the poll without a filter. Its cursor must first pass the entries
                // that the filter has skipped, because one of those may be too large for it.
                match batch.before_first_entry() {
                    Some(advance) => reply.complete(encode(&advance)),
                    None => reply.deny(Denial::new("the reply is too long for the urgent lane")),
                }
            } else if encoded.len() > bytes_max {
                reply.complete(
                    shorten_feed_batch(batch, encoded.len(), bytes_max).and_then(|it| encode(&it)),
                );
            } else {
                reply.reply(encoded);
            }
        });
    }
}

impl Service for GatewayService {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if ![
            BEAT.name,
            GROUP_CALL,
            FEED_POLL.name,
            LONG_FEED_POLL.name,
            ANNOUNCE.name,
            COMMAND.name,
            CROSS_SLOT.name,
            CHECK_PASSWORD.name,
        ]
        .contains(&method)
        {
            return Err(UnknownMethod(method.to_owned()));
        }
        if Arc::strong_count(&self.open_calls) > OPEN_CALLS_MAX {
            return Ok(());
        }

        let reply = self.counted(reply);
        let link = &self.node.link;
        if method == GROUP_CALL {
            self.handle_group_call(args, reply);
        } else if method == BEAT.name {
            self.handle_beat(args, reply);
        } else if method == ANNOUNCE.name {
            link.take_announcement(args, reply);
        } else if let Ok(user) = link.user() {
            if method == COMMAND.name {
                link.execute(user, args, reply);
            } else if method == CHECK_PASSWORD.name {
                link.check_password(args, reply);
            } else if method == CROSS_SLOT.name {
                if let Ok(CrossSlotCommands(names)) = codec::decode(args) {
                    link.front().add_cross_slot_commands(&names);
                    reply.reply(Vec::new());
                }
            } else {
                self.handle_feed_poll(method, args, user, reply);
            }
        }
        Ok(())
    }
}

impl ServingNode {
    /// Replies to a heartbeat with a report, or with a denial if the gateway may not use this node. Sends no reply
    /// while the node cannot decide that, for example because it has not loaded the ACL yet.
    fn answer(&self, beat: Beat, reply: Completion) {
        let user = match self.link.user() {
            Ok(user) => user,
            Err(NotAllowed::UsersUnknown) => return,
            Err(refusal) => {
                return reply.deny(Denial::new(format!(
                    "{refusal}; check the gateway's --user and --password-file"
                )));
            }
        };
        if self.groups.clients.context().known_level() < Level::OLDEST_SERVED {
            return;
        }

        let is_killed =
            !beat.must_be_current && self.link.on_beat(&user, beat.profile, beat.is_killing);
        let mut report = self.report(is_killed);

        report.settings = self.link.settings_after(beat.settings_changes);
        reply.complete(codec::encode(&report).ok());
    }

    fn report(&self, is_killed: bool) -> Report {
        let groups = &self.groups;
        let view = groups.view.get();
        let lingering = groups.clients.lingering(&view);
        let report_of = |group| {
            let leader = groups.clients.present_or_departed(group)?.leader();
            let lingering_figures = || lingering.contains_key(&group).then(Figures::default);
            let figures = groups.figures(group).or_else(lingering_figures)?;
            let leader = leader.map(|(term, replica)| (term, replica.node()));
            Some(GroupReport { group, leader, applied: figures.applied, owned: figures.owned })
        };
        let mut status = self.link.status();
        if self.link.front().is_replaced() {
            status.trouble.get_or_insert_with(|| FENCED.to_owned());
        }
        Report {
            cluster: ClusterKey {
                id: self.cluster_id,
                bootstrap: groups.cluster_members().bootstrap_number(),
            },
            level: groups.clients.context().known_level(),
            settings: None,
            controller: ((*view.controller).clone(), view.controller.state().clone()),
            groups: view
                .groups()
                .into_iter()
                .chain(lingering.keys().copied())
                .filter_map(report_of)
                .collect(),
            status,
            key_counts: self.store.key_counts(),
            is_killed,
        }
    }
}

fn answer(slot: Completion, reply: &KvReply) {
    slot.complete(codec::encode(reply).ok());
}

fn with_flag(mut reply: Vec<u8>, flag: bool) -> Vec<u8> {
    // Without an exact reservation, `push` could double the capacity of a long reply.
    reply.reserve_exact(1);
    reply.push(flag.into());
    reply
}
