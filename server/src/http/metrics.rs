//! `/metrics`, in Prometheus's text format. Every number is read when Prometheus asks, from counters that
//! the node keeps anyway. No label holds a key or a client's name, so the page needs no password.
//!
//! To add a metric, add a line in this file, or push a `Gauge` from a callback that is registered with
//! `Monitor::add_source`. `docs/reference/findings-and-metrics.md` lists all metrics, and a test checks that list
//! against the real output.

use std::fmt;

use oarlock_kvserver::resp::FrontEndFigures;
use oarlock_kvserver::{KvServer, Level, MemberRole, NodeStatus};
use oarlock_raft::{Counters, Histogram, Verdict, memory};
use oarlock_shards::node::gateway::GatewayFigures;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use super::message::Response;
use crate::health::assessment::{Group, Health, State};
use crate::health::finding::{Finding, Severity, name_of};
use crate::health::monitor::{Monitor, Notes};

const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

type Labels = Vec<(&'static str, String)>;

/// A snapshot of all values that one scrape reports.
#[derive(Debug)]
struct Scrape {
    health: Health,
    notes: Notes,
    front: FrontEndFigures,
    maxmemory: u64,
    members: Vec<LocalMember>,
}

/// The metrics of a node that is not serving yet. The field says what the node is waiting for.
#[derive(Debug)]
struct Starting(&'static str);

/// The metrics of a gateway.
#[derive(Debug)]
struct GatewayMetrics(GatewayFigures, FrontEndFigures);

/// This node's replica of one group.
#[derive(Debug)]
struct LocalMember {
    group: u64,
    status: NodeStatus,
    counters: Counters,
    level: Level,
    /// The log index at which the group's replicas last compared digests of their data. `None` unless this replica
    /// agreed with the majority.
    verified_index: Option<u64>,
}

enum Value<'a> {
    Gauge(u64),
    Fraction(f64),
    Counter(u64),
    Durations(&'a Histogram),
}

/// Writes metrics.
struct Output<'a>(DescriptorEncoder<'a>);

/// Builds the `/metrics` response of a running node.
pub(super) fn scrape(monitor: &Monitor, front: FrontEndFigures) -> Response {
    let members = monitor.local_members().into_iter().map(|(group, server)| LocalMember {
        group,
        status: server.status(),
        counters: server.replicated().raft().counters(),
        level: server.level(),
        verified_index: verified_index(&server),
    });
    let scrape = Scrape {
        health: monitor.full_health(),
        notes: monitor.notes(),
        front,
        maxmemory: monitor.maxmemory(),
        members: members.collect(),
    };
    respond(scrape)
}

fn verified_index(server: &KvServer) -> Option<u64> {
    let me = server.replicated().status().id;
    let latest = server.replicated().consistency().latest?;
    (latest.verdict_of(me) == Verdict::Agrees).then_some(latest.index)
}

/// Builds the `/metrics` response of a node that is not serving yet. `reason` says what it is waiting for.
pub(super) fn for_starting_node(reason: &'static str) -> Response {
    respond(Starting(reason))
}

/// Builds the `/metrics` response of a gateway.
pub(super) fn for_gateway(gateway: GatewayFigures, front: FrontEndFigures) -> Response {
    respond(GatewayMetrics(gateway, front))
}

pub(super) fn respond(collector: impl Collector) -> Response {
    let mut registry = Registry::with_prefix("oarlock");
    registry.register_collector(Box::new(collector));
    let mut body = String::new();
    text::encode(&mut body, &registry).expect("writing to a string cannot fail");
    Response::ok(CONTENT_TYPE, with_full_counter_names(&body).into_bytes())
}

/// Appends `_total` to the counter names in the `# HELP` and `# TYPE` lines.
///
/// The encoder writes `OpenMetrics`, which omits the suffix in those lines. The older Prometheus text format has the
/// full name there, and all tools accept it, including `promtool check metrics`.
fn with_full_counter_names(encoded: &str) -> String {
    let mut text = String::with_capacity(encoded.len());
    for family in encoded.split("# HELP ").skip(1) {
        let name = family.split(' ').next().unwrap_or_default();
        text.push_str("# HELP ");
        if family.contains(&format!("# TYPE {name} counter\n")) {
            text.push_str(&family.replace(&format!("{name} "), &format!("{name}_total ")));
        } else {
            text.push_str(family);
        }
    }
    text
}

impl Collector for Starting {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        Output(encoder).readiness(false, Some(self.0))
    }
}

impl Collector for GatewayMetrics {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Self(gateway, front) = self;
        let mut out = Output(encoder);
        let is_ready = gateway.trouble.is_none();
        out.gauge(
            "gateway_ready",
            "1 if the gateway reaches a leader of every group",
            is_ready.into(),
        )?;
        out.gauge(
            "gateway_nodes",
            "The nodes that serve the gateway",
            gateway.serving_nodes as u64,
        )?;
        out.gauge(
            "gateway_unreached_nodes",
            "The members that do not serve the gateway",
            gateway.unreached_nodes as u64,
        )?;
        out.counter(
            "gateway_failovers",
            "How often the gateway has followed the leadership of a group to another node",
            gateway.failovers,
        )?;
        out.gauge("memory_resident_bytes", "The process's memory", front.resident_bytes)?;
        out.clients(front)
    }
}

impl Collector for Scrape {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut out = Output(encoder);
        self.write_health(&mut out)?;
        self.write_groups(&mut out)?;
        self.write_members(&mut out)?;
        out.clients(&self.front)?;
        out.gauge(
            "gateways",
            "The gateways that reach this node",
            self.health.gateways.len() as u64,
        )?;
        self.write_machine(&mut out)
    }
}

impl Scrape {
    fn write_health(&self, out: &mut Output<'_>) -> fmt::Result {
        let Health { node, findings, verdict, readiness, nodes, .. } = &self.health;
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let identity = vec![("node", node.to_string()), ("version", version)];
        out.gauges("node_info", "This node's id and version", [(identity, 1)])?;
        let cluster = vec![("cluster_id", self.notes.cluster_id.to_string())];
        out.gauges("cluster_info", "The id of this node's cluster", [(cluster, 1)])?;
        out.readiness(readiness.is_ready, None)?;
        let may_stop = verdict.may_stop_one_more.into();
        out.gauge("may_stop_one_more", "1 if any one node may be stopped", may_stop)?;
        let is_leaving = nodes.iter().any(|it| it.id == *node && it.is_leaving);
        out.gauge("leaving", "1 while this node is being drained", is_leaving.into())?;

        let count = |severity: Severity| {
            let count = findings.iter().filter(|finding| finding.severity == severity).count();
            (vec![("severity", name_of(severity))], count as u64)
        };
        let counts = [Severity::Critical, Severity::Warning].map(count);
        out.gauges("findings", "The number of health findings", counts)?;

        let describe = |finding: &Finding| {
            let mut labels =
                vec![("kind", name_of(finding.kind)), ("severity", name_of(finding.severity))];
            labels.extend(finding.node.map(|node| ("node", node.to_string())));
            (labels, 1)
        };
        out.gauges("finding", "1 for each health finding", findings.iter().map(describe))
    }

    /// The groups of the whole cluster, as this node sees them.
    fn write_groups(&self, out: &mut Output<'_>) -> fmt::Result {
        let groups = &self.health.groups;
        let mut gauges = |name, help, value: &dyn Fn(&Group) -> usize| {
            out.gauges(name, help, groups.iter().map(|it| (group_labels(it.id), value(it) as u64)))
        };
        let voters = |group: &Group, counts: &dyn Fn(State) -> bool| {
            let voters = group.members.iter().filter(|member| member.role != MemberRole::Learner);
            voters.filter(|member| counts(member.state)).count()
        };
        gauges("has_leader", "1 if this node reaches the group's leader", &|it| {
            it.is_served_here.into()
        })?;
        gauges("slots", "The number of the group's slots", &|it| it.slots)?;
        gauges("voters", "The number of the group's voters", &|it| voters(it, &|_| true))?;
        let healthy = |it: &Group| voters(it, &|state| state == State::Healthy);
        gauges("sound_voters", "The number of voters that answer and keep up", &healthy)?;
        gauges(
            "copying_replicas",
            "The number of the group's replicas that are being copied",
            &|it| it.members.iter().filter(|member| member.state == State::Copying).count(),
        )?;

        let led = groups.iter().filter(|group| group.leader == Some(self.health.node));
        let lags = led.flat_map(|group| {
            group.members.iter().filter_map(|member| {
                let mut labels = group_labels(group.id);
                labels.push(("node", member.node.to_string()));
                Some((labels, member.lag_entries?))
            })
        });
        out.gauges(
            "member_lag_entries",
            "At the leader: the committed entries that a member lacks",
            lags,
        )
    }

    /// Writes the metrics of this node's own replica of each group.
    fn write_members(&self, out: &mut Output<'_>) -> fmt::Result {
        use Value::{Counter, Durations, Gauge};

        let mut metric = |name, help, value: fn(&LocalMember) -> Value<'_>| {
            out.family(
                name,
                help,
                self.members.iter().map(|it| (group_labels(it.group), value(it))),
            )
        };
        metric("is_leader", "1 if this node leads the group", |it| {
            Gauge((it.status.leader == Some(it.status.id)).into())
        })?;
        metric("term", "The current term", |it| Gauge(it.status.term))?;
        metric("leader_changes", "The terms with a leader that this node has seen", |it| {
            Counter(it.counters.leader_changes)
        })?;
        metric("commit_index", "The last committed entry", |it| Gauge(it.status.commit_index))?;
        metric("proposals_pending", "The entries that are not committed yet", |it| {
            Gauge(it.status.last_index.saturating_sub(it.status.commit_index))
        })?;
        metric("unapplied_entries", "The committed entries that are not applied yet", |it| {
            Gauge(it.status.commit_index.saturating_sub(it.status.last_applied))
        })?;
        metric("log_sync_seconds", "The time of a write to the log, with its sync", |it| {
            Durations(&it.counters.log_writes)
        })?;
        metric("log_bytes", "The size of the log after the snapshot", |it| {
            Gauge(it.status.raft_state_bytes)
        })?;
        metric("snapshots", "The snapshots written or received", |it| {
            Counter(it.counters.snapshots)
        })?;
        metric("disk_has_room", "1 if the log has free disk space", |it| {
            Gauge(it.status.has_room.into())
        })?;
        metric("keys", "The number of keys", |it| Gauge(it.status.keys))?;
        metric("data_bytes", "The size of keys and values", |it| Gauge(it.status.data_bytes))?;
        metric(
            "verified_index",
            "The entry at which the data last agreed with a majority's",
            |it| Gauge(it.verified_index.unwrap_or(0)),
        )?;
        metric("level", "The group's level", |it| Gauge(it.level.number().into()))
    }

    fn write_machine(&self, out: &mut Output<'_>) -> fmt::Result {
        let resources = &self.notes.resources;
        let resident = self.front.resident_bytes;
        out.gauge(
            "memory_resident_bytes",
            "The process's memory, with mapped snapshots",
            resident,
        )?;
        out.gauge("memory_limit_bytes", "The memory that the node may use", memory::limit().bytes)?;
        out.gauge(
            "maxmemory_bytes",
            "The limit of all keys and values; 0 if none",
            self.maxmemory,
        )?;
        out.gauge("disk_size_bytes", "The size of the node's file system", resources.disk_bytes)?;
        out.gauge(
            "disk_free_bytes",
            "The free space of that file system",
            resources.disk_free_bytes,
        )?;

        let mut gauges = self.notes.gauges.iter();
        gauges.try_for_each(|it| out.single(it.name, it.help, Value::Fraction(it.value)))
    }
}

fn group_labels(group: u64) -> Labels {
    vec![("group", group.to_string())]
}

impl Output<'_> {
    /// Writes the metrics that also exist during startup. `starting` is the reason why the node is not serving yet.
    fn readiness(&mut self, is_ready: bool, starting: Option<&str>) -> fmt::Result {
        self.gauge("ready", "1 if this node should get clients", is_ready.into())?;
        let series = starting.map(|reason| (vec![("reason", reason.to_owned())], 1));
        self.gauges("starting", "1 while this node does not serve yet", series)
    }

    /// The metrics of a front end, at a node or a gateway.
    fn clients(&mut self, front: &FrontEndFigures) -> fmt::Result {
        self.gauge("clients", "The connected Redis clients", front.clients)?;
        self.gauge("clients_max", "The most clients that may connect", front.clients_max)?;
        self.gauge("clients_memory_bytes", "The memory that clients hold", front.clients_bytes)?;
        self.counter("connections", "The connections accepted", front.connections)?;
        self.counter(
            "dropped_clients",
            "The clients refused or disconnected",
            front.dropped_clients,
        )?;
        self.counter(
            "failed_logins",
            "The logins with a wrong user or password",
            front.failed_logins,
        )?;
        self.counter("commands", "The commands executed for the clients here", front.commands)?;
        self.counter("command_errors", "The replies that were errors", front.errors)?;
        self.counter(
            "slow_commands",
            "The commands that entered the slow log",
            front.slow_commands,
        )?;
        self.counter("keyspace_hits", "The reads that found something", front.hits)?;
        self.counter("keyspace_misses", "The reads that found nothing", front.misses)?;
        let latency = Value::Durations(&front.latency);
        self.single(
            "command_duration_seconds",
            "The time until the store answers a command",
            latency,
        )
    }

    fn gauge(&mut self, name: &str, help: &str, value: u64) -> fmt::Result {
        self.single(name, help, Value::Gauge(value))
    }

    fn counter(&mut self, name: &str, help: &str, value: u64) -> fmt::Result {
        self.single(name, help, Value::Counter(value))
    }

    fn single(&mut self, name: &str, help: &str, value: Value<'_>) -> fmt::Result {
        value.encode(self.0.encode_descriptor(name, help, None, value.metric_type())?)
    }

    fn gauges(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Labels, u64)>,
    ) -> fmt::Result {
        self.family(name, help, series.into_iter().map(|(labels, it)| (labels, Value::Gauge(it))))
    }

    /// Writes a metric with labels. The type is taken from the first series, so an empty metric is declared as a gauge.
    fn family<'v>(
        &mut self,
        name: &str,
        help: &str,
        series: impl Iterator<Item = (Labels, Value<'v>)>,
    ) -> fmt::Result {
        let mut series = series.peekable();
        let metric_type = series.peek().map_or(MetricType::Gauge, |(_, value)| value.metric_type());
        let mut family = self.0.encode_descriptor(name, help, None, metric_type)?;
        series.try_for_each(|(labels, value)| value.encode(family.encode_family(&labels)?))
    }
}

impl Value<'_> {
    fn metric_type(&self) -> MetricType {
        match self {
            Self::Gauge(_) | Self::Fraction(_) => MetricType::Gauge,
            Self::Counter(_) => MetricType::Counter,
            Self::Durations(_) => MetricType::Histogram,
        }
    }

    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        match self {
            // The encoder fails for a value that does not fit in an `i64`.
            Self::Gauge(value) => encoder.encode_gauge(&i64::try_from(*value).unwrap_or(i64::MAX)),
            Self::Fraction(value) => encoder.encode_gauge(value),
            Self::Counter(value) => encoder.encode_counter::<NoLabelSet, _, u64>(value, None),
            Self::Durations(histogram) => {
                let bounds = Histogram::BOUNDS_MICROS.map(|micros| f64::from(micros) / 1e6);
                let bounds = bounds.into_iter().chain([f64::INFINITY]);
                let buckets: Vec<(f64, u64)> = bounds.zip(histogram.counts).collect();
                let sum = histogram.sum.as_secs_f64();
                encoder.encode_histogram::<NoLabelSet>(sum, histogram.count(), &buckets, None)
            }
        }
    }
}
