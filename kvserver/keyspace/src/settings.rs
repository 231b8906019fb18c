//! The cluster settings, which `CONFIG SET` changes.
//!
//! Settings affect the result of a log entry, so they are part of the replicated state. A change goes through the log,
//! and the header of every snapshot section contains the values.
//!
//! To add a setting, append its row to [`SETTINGS`], with a feature level that is not released yet. Snapshots identify
//! a setting by its position in the table, so rows must never be reordered.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::bytes::Bytes;
use crate::encoding::{Input, length, put_varint};
use crate::events::Notifications;
use crate::eviction::policy::{self, Policy};
use crate::level::Level;
use crate::libraries::{LIBRARIES_BYTES_MAX, Libraries, Library, RECORD_MARK};
use crate::operation::{CONFIRMATION_SECONDS_MAX, Confirmation};
use crate::reserve_keys::{self, ReserveKeys};
use crate::size_limits::{self, Scale, SizeLimits};
use crate::users::{PasswordHash, User, Users};

/// The definition of one setting. Its value is stored as a `u64`.
#[derive(Debug)]
pub(crate) struct Setting {
    /// The name in lower case.
    pub(crate) name: &'static str,
    kind: Kind,
    /// The value until the setting is changed, and at feature levels that do not have the setting.
    default: u64,
    /// The feature level that introduced the setting.
    pub(crate) level: Level,
}

/// The type of a setting's value.
#[derive(Debug)]
enum Kind {
    /// A number of bytes, which may have a unit.
    Bytes,
    /// A size limit in bytes. The value 0 means that the limit is derived from the memory of the smallest member.
    Limit(Scale),
    /// A number of bytes that the leader measures. `CONFIG SET` cannot change it.
    Measured,
    /// A number within this range.
    Integer(RangeInclusive<u64>),
    /// A number of microseconds, or -1 for never, which is kept as [`NEVER`].
    MicrosOrNever,
    /// One of these words, stored as its index. `why` is appended to the error for any other word.
    Choice { words: &'static [&'static str], why: &'static str },
    /// Letters for the classes of keyspace notifications, kept as bits.
    Notifications,
    /// Key patterns. They are stored in a separate field, and the numeric value is always 0.
    Patterns,
    /// Names of users, separated by white space. They are stored like `Patterns`.
    UserNames,
}

/// All settings.
pub(crate) static SETTINGS: [Setting; 23] = [
    Setting { name: "maxmemory", kind: Kind::Bytes, default: 0, level: Level::TWO },
    Setting {
        name: "maxmemory-policy",
        kind: Kind::Choice {
            words: &policy::NAMES,
            why: "It says which keys are deleted when the data exceeds maxmemory",
        },
        default: 0,
        level: Level::TWO,
    },
    // The upper bound limits how long a script in an endless loop blocks all other commands.
    Setting {
        name: "script-max-steps",
        kind: Kind::Integer(1_000_000..=75_000_000),
        default: 30_000_000,
        level: Level::TWO,
    },
    Setting {
        name: "notify-keyspace-events",
        kind: Kind::Notifications,
        default: 0,
        level: Level::TWO,
    },
    Setting {
        name: "redeliver-pops",
        kind: Kind::Choice {
            words: &["blocking", "all", "none"],
            why: "It says which pops are undone if their reply may not have arrived",
        },
        default: 0,
        level: Level::TWO,
    },
    Setting {
        name: "cluster-enabled",
        kind: Kind::Choice {
            words: &["yes", "no"],
            why: "It says whether nodes describe themselves as a Redis cluster",
        },
        default: 0,
        level: Level::TWO,
    },
    Setting {
        name: "slowlog-log-slower-than",
        kind: Kind::MicrosOrNever,
        default: 10_000,
        level: Level::TWO,
    },
    // A slow log entry takes up to 5 KiB at each node.
    Setting {
        name: "slowlog-max-len",
        kind: Kind::Integer(0..=10_000),
        default: 128,
        level: Level::TWO,
    },
    Setting {
        name: "confirm-pops",
        kind: Kind::Choice {
            words: &["arrival", "next-command"],
            why: "It says what proves that a worker has got the reply to its pop",
        },
        default: 0,
        level: Level::THREE,
    },
    Setting {
        name: "confirm-pops-timeout",
        kind: Kind::Integer(0..=CONFIRMATION_SECONDS_MAX),
        default: 0,
        level: Level::THREE,
    },
    Setting {
        name: "master-role",
        kind: Kind::Choice {
            words: &["all", "named"],
            why: "It says which nodes tell their clients that they are masters",
        },
        default: 0,
        level: Level::THREE,
    },
    Setting { name: "member-memory", kind: Kind::Measured, default: 0, level: Level::THREE },
    Setting::limit("proto-max-bulk-len", size_limits::VALUE),
    Setting::limit("client-query-buffer-limit", size_limits::REQUEST),
    Setting::limit("reply-max-bytes", size_limits::REPLY),
    Setting::limit("script-max-memory", size_limits::SCRIPT),
    Setting::limit("command-max-memory", size_limits::WORK),
    // The upper bound limits the time for which one command blocks the others to ten minutes.
    Setting {
        name: "backlog-max-steps",
        kind: Kind::Integer(0..=20_000_000_000),
        default: 6_000_000_000,
        level: Level::THREE,
    },
    Setting {
        name: "disk-limit",
        kind: Kind::Choice {
            words: &["yes", "no"],
            why: "It says whether the data stops growing while the disks have room to delete it",
        },
        default: 0,
        level: Level::THREE,
    },
    Setting {
        name: "tracking-table-max-keys",
        kind: Kind::Integer(0..=i64::MAX.unsigned_abs()),
        default: 1_000_000,
        level: Level::THREE,
    },
    Setting {
        name: "latency-monitor-threshold",
        kind: Kind::Integer(0..=i64::MAX.unsigned_abs()),
        default: 0,
        level: Level::THREE,
    },
    Setting { name: "reserve-keys", kind: Kind::Patterns, default: 0, level: Level::FOUR },
    Setting { name: "reserve-users", kind: Kind::UserNames, default: 0, level: Level::FIVE },
];

/// The definition of `maxmemory-policy` at feature levels without key eviction.
static POLICY_WITHOUT_EVICTION: Setting = Setting {
    name: "maxmemory-policy",
    kind: Kind::Choice {
        words: &["noeviction"],
        why: "Oarlock evicts no key; give keys an expiry instead",
    },
    default: 0,
    level: Level::TWO,
};

/// Positions in [`SETTINGS`].
const MAXMEMORY: usize = 0;
const MAXMEMORY_POLICY: usize = 1;
pub(crate) const SCRIPT_MAX_STEPS: usize = 2;
const NOTIFY_KEYSPACE_EVENTS: usize = 3;
const REDELIVER_POPS: usize = 4;
const CLUSTER_ENABLED: usize = 5;
const SLOWLOG_LOG_SLOWER_THAN: usize = 6;
const SLOWLOG_MAX_LEN: usize = 7;
const CONFIRM_POPS: usize = 8;
const CONFIRM_POPS_TIMEOUT: usize = 9;
const MASTER_ROLE: usize = 10;
pub(crate) const MEMBER_MEMORY: usize = 11;
const PROTO_MAX_BULK_LEN: usize = 12;
const CLIENT_QUERY_BUFFER_LIMIT: usize = 13;
const REPLY_MAX_BYTES: usize = 14;
const SCRIPT_MAX_MEMORY: usize = 15;
const COMMAND_MAX_MEMORY: usize = 16;
const BACKLOG_MAX_STEPS: usize = 17;
const DISK_LIMIT: usize = 18;
const TRACKING_TABLE_MAX_KEYS: usize = 19;
const LATENCY_MONITOR_THRESHOLD: usize = 20;
pub(crate) const RESERVE_KEYS: usize = 21;
pub(crate) const RESERVE_USERS: usize = 22;

/// The maximum length of the value of `reserve-users`.
const USER_NAMES_BYTES_MAX: usize = 4096;

/// The tags of the records in `Encoded::records`. The first byte of a record identifies its type: one of these
/// tags, or `RECORD_MARK` for a function library. A record that begins with any other byte is an ACL user.
///
/// A user's record is UTF-8 text, in which these bytes never occur.
const RESERVE_KEYS_MARK: u8 = 254;
const MOTION_MARK: u8 = 253;
const RESERVE_USERS_MARK: u8 = 252;

/// The value of a setting of microseconds that is switched off.
const NEVER: u64 = u64::MAX;

/// Indexes into the choices of `redeliver-pops`.
const BLOCKING_POPS: u64 = 0;
const ALL_POPS: u64 = 1;

/// An index into the choices of `confirm-pops`.
const BY_NEXT_COMMAND: u64 = 1;

/// Redis's units of memory.
const UNITS: [(&str, u64); 8] = [
    ("", 1),
    ("b", 1),
    ("k", 1000),
    ("kb", 1 << 10),
    ("m", 1_000_000),
    ("mb", 1 << 20),
    ("g", 1_000_000_000),
    ("gb", 1 << 30),
];

impl Setting {
    const fn limit(name: &'static str, scale: Scale) -> Self {
        Self { name, kind: Kind::Limit(scale), default: 0, level: Level::THREE }
    }

    /// The definition of this setting at the feature level `level`.
    pub(crate) fn at(&self, level: Level) -> &Self {
        let is_narrower = self.name == POLICY_WITHOUT_EVICTION.name && !level.rules().can_evict;
        if is_narrower { &POLICY_WITHOUT_EVICTION } else { self }
    }

    /// Fails if `value` is a size limit that needs more memory than a member with `memory_bytes` has.
    pub(crate) fn check_memory(&self, value: u64, memory_bytes: u64) -> Result<(), String> {
        let needed = if let Kind::Limit(scale) = self.kind { scale.memory_for(value) } else { 0 };
        if needed <= memory_bytes {
            return Ok(());
        }
        Err(format!(
            "{} {value} needs {} MiB of memory at each member, not {} MiB",
            self.name,
            needed.div_ceil(1 << 20),
            memory_bytes >> 20
        ))
    }

    /// Parses an argument of `CONFIG SET`. The error describes the valid values, in Redis's wording.
    pub(crate) fn parse(&self, bytes: &[u8]) -> Result<u64, String> {
        let text = str::from_utf8(bytes).unwrap_or_default();
        match &self.kind {
            Kind::Bytes => {
                parse_bytes(text).ok_or_else(|| "argument must be a memory value".into())
            }
            Kind::Limit(Scale { floor, ceiling, .. }) => match parse_bytes(text) {
                Some(bytes) if self.allows(bytes) => Ok(bytes),
                Some(_) => Err(format!(
                    "argument must be between {floor} and {ceiling} inclusive, or 0 to follow the \
                     members' memory"
                )),
                None => Err("argument must be a memory value".into()),
            },
            Kind::Measured => Err("can't set immutable config".into()),
            Kind::Integer(range) => match text.parse::<i128>().map(u64::try_from) {
                Ok(Ok(number)) if range.contains(&number) => Ok(number),
                Ok(_) => Err(format!(
                    "argument must be between {} and {} inclusive",
                    range.start(),
                    range.end()
                )),
                Err(_) => Err("argument couldn't be parsed into an integer".into()),
            },
            Kind::MicrosOrNever => match text.parse::<i64>() {
                Ok(micros @ -1..) => Ok(micros.cast_unsigned()),
                Ok(_) => Err(format!("argument must be between -1 and {} inclusive", i64::MAX)),
                Err(_) => Err("argument couldn't be parsed into an integer".into()),
            },
            Kind::Choice { words, why } => {
                let position = words.iter().position(|word| word.eq_ignore_ascii_case(text));
                position.map(|position| position as u64).ok_or_else(|| {
                    format!("argument(s) must be one of the following: {}. {why}", words.join(", "))
                })
            }
            Kind::Notifications => Notifications::parse(bytes)
                .map(|notifications| notifications.0)
                .ok_or_else(|| "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.".into()),
            Kind::Patterns => ReserveKeys::parse(bytes).map(|_| 0),
            Kind::UserNames => parse_user_names(bytes).map(|_| 0),
        }
    }

    fn allows(&self, value: u64) -> bool {
        match &self.kind {
            Kind::Bytes | Kind::Measured => true,
            Kind::Limit(scale) => value == 0 || (scale.floor..=scale.ceiling).contains(&value),
            Kind::Integer(range) => range.contains(&value),
            Kind::MicrosOrNever => value.cast_signed() >= -1,
            Kind::Choice { words, .. } => value < words.len() as u64,
            Kind::Notifications => Notifications(value).is_valid(),
            Kind::Patterns | Kind::UserNames => value == 0,
        }
    }

    fn show(&self, value: u64, settings: &Settings) -> String {
        match &self.kind {
            Kind::Bytes | Kind::Limit(_) | Kind::Measured | Kind::Integer(_) => value.to_string(),
            Kind::MicrosOrNever => value.cast_signed().to_string(),
            Kind::Choice { words, .. } => words[value as usize].to_owned(),
            Kind::Notifications => Notifications(value).show(),
            Kind::Patterns => settings.reserve_keys().text().to_owned(),
            Kind::UserNames => settings.reserve_users.as_deref().unwrap_or_default().to_owned(),
        }
    }
}

/// Parses the value of `reserve-users`, and returns the names with one space between them. `None` if there are none.
pub(crate) fn parse_user_names(bytes: &[u8]) -> Result<Option<Arc<str>>, String> {
    let text = str::from_utf8(bytes).ok().filter(|text| text.len() <= USER_NAMES_BYTES_MAX);
    let text = text.ok_or_else(|| {
        format!("argument must be names of users, in at most {USER_NAMES_BYTES_MAX} bytes of UTF-8")
    })?;
    let names: Vec<&str> = text.split_ascii_whitespace().collect();
    Ok((!names.is_empty()).then(|| Arc::from(names.join(" "))))
}

/// Parses digits and a unit, such as `100mb`.
fn parse_bytes(text: &str) -> Option<u64> {
    let unit = text.trim_start_matches(|letter: char| letter.is_ascii_digit());
    let number: u64 = text[..text.len() - unit.len()].parse().ok()?;
    let (_, factor) = UNITS.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit))?;
    number.checked_mul(*factor)
}

/// The values of all settings of a store, its users, and its libraries of functions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Encoded", into = "Encoded")]
pub struct Settings {
    /// The version of the settings, which every change increments.
    changes: u64,
    /// The values, indexed by position in `SETTINGS`. Settings beyond the end of the vector have their defaults.
    values: Vec<u64>,
    users: Users,
    libraries: Arc<Libraries>,
    /// `None` until it is set.
    reserve_keys: Option<Arc<ReserveKeys>>,
    /// The names in `reserve-users`, with one space between them. `None` if there are none.
    reserve_users: Option<Arc<str>>,
    /// See [`slots_in_motion`](Self::slots_in_motion).
    motion: BTreeMap<u64, u16>,
}

/// The form in which the settings are stored in snapshots and sent in messages.
#[derive(Default, Serialize, Deserialize)]
struct Encoded {
    changes: u64,
    values: Vec<u64>,
    /// One record for each user, each function library, the values of `reserve-keys` and `reserve-users`, and each
    /// group in `motion`.
    records: Vec<Bytes>,
}

impl From<Settings> for Encoded {
    fn from(
        Settings { changes, values, users, libraries, reserve_keys, reserve_users, motion }: Settings,
    ) -> Self {
        let user_items = Vec::<String>::from(users).into_iter().map(String::into_bytes);
        let key_items =
            reserve_keys.map(|keys| [&[RESERVE_KEYS_MARK], keys.text().as_bytes()].concat());
        let name_items =
            reserve_users.map(|names| [&[RESERVE_USERS_MARK], names.as_bytes()].concat());
        let group_items = motion.into_iter().map(|(group, slots)| {
            [&[MOTION_MARK][..], &group.to_le_bytes(), &slots.to_le_bytes()].concat()
        });
        let records = user_items
            .chain(libraries.iter().map(Library::to_record))
            .chain(key_items)
            .chain(name_items)
            .chain(group_items);
        Self { changes, values, records: records.map(Bytes::from).collect() }
    }
}

impl TryFrom<Encoded> for Settings {
    type Error = String;

    fn try_from(Encoded { changes, values, records }: Encoded) -> Result<Self, String> {
        let mut users = Vec::new();
        let mut libraries = Libraries::default();
        let mut reserve_keys = None;
        let mut reserve_users = None;
        let mut motion = BTreeMap::new();
        for record in records {
            match &*record {
                [RECORD_MARK, library @ ..] => libraries.insert(Library::from_record(library)?)?,
                [RESERVE_KEYS_MARK, text @ ..] => {
                    reserve_keys = Some(Arc::new(ReserveKeys::parse(text)?));
                }
                [RESERVE_USERS_MARK, text @ ..] => reserve_users = parse_user_names(text)?,
                [MOTION_MARK, numbers @ ..] => {
                    let mut input = Input(numbers);
                    motion.insert(input.u64("group")?, u16::from_le_bytes(input.array("slots")?));
                }
                _ => users.push(
                    String::from_utf8(record.into()).map_err(|error| format!("a user: {error}"))?,
                ),
            }
        }
        let users = users.try_into()?;
        let libraries = Arc::new(libraries);
        Ok(Self { changes, values, users, libraries, reserve_keys, reserve_users, motion })
    }
}

impl Settings {
    /// The limit on the total size of keys and values, above which commands may not add data; 0 for no limit.
    pub fn maxmemory(&self) -> u64 {
        self.value(MAXMEMORY)
    }

    /// The Redis name of the eviction policy that applies above [`maxmemory`](Self::maxmemory).
    pub fn maxmemory_policy(&self) -> String {
        SETTINGS[MAXMEMORY_POLICY].show(self.value(MAXMEMORY_POLICY), self)
    }

    /// The policy, unless it is `noeviction`.
    pub(crate) fn eviction_policy(&self) -> Option<Policy> {
        Policy::at(self.value(MAXMEMORY_POLICY))
    }

    /// Whether the eviction policy can evict any key. A `volatile-*` policy can only if the store `has_expiring_keys`.
    #[doc(hidden)]
    pub fn evicts(&self, has_expiring_keys: bool) -> bool {
        self.eviction_policy().is_some_and(|policy| has_expiring_keys || !policy.is_volatile)
    }

    pub(crate) fn libraries(&self) -> &Libraries {
        &self.libraries
    }

    pub(crate) fn reserve_keys(&self) -> &ReserveKeys {
        self.reserve_keys.as_deref().unwrap_or(&reserve_keys::DEFAULT)
    }

    /// Whether `reserve-users` names this user, so that all its connections may write to the reserve of a full store.
    #[doc(hidden)]
    pub fn is_reserve_user(&self, name: &str) -> bool {
        self.reserve_users.as_deref().is_some_and(|names| names.split(' ').any(|it| it == name))
    }

    /// While slots are migrating, the number of slots that `group` owns before the migrations, after them, or both.
    /// Otherwise 0.
    ///
    /// This number determines the group's share of `maxmemory`. Only group 1, which holds the slot map, knows these
    /// numbers. So they reach the other groups as part of the settings, and those groups do not start migrating until
    /// they have received them.
    pub(crate) fn slots_in_motion(&self, group: u64) -> u16 {
        self.motion.get(&group).copied().unwrap_or(0)
    }

    /// How many libraries of functions there are.
    pub fn library_count(&self) -> usize {
        self.libraries.iter().len()
    }

    /// How many functions these libraries have.
    pub fn function_count(&self) -> usize {
        self.libraries.function_count()
    }

    /// The most steps that one script may take.
    pub fn script_max_steps(&self) -> u64 {
        self.value(SCRIPT_MAX_STEPS)
    }

    /// The most extra steps that one command may be granted for the existing data that it processes.
    pub(crate) fn backlog_max_steps(&self) -> u64 {
        self.value(BACKLOG_MAX_STEPS)
    }

    /// The memory of the smallest member, in bytes; 0 until a leader has measured it.
    pub fn member_memory(&self) -> u64 {
        self.value(MEMBER_MEMORY)
    }

    /// The largest value, request and reply.
    pub fn size_limits(&self) -> SizeLimits {
        self.size_limits_at(self.member_memory())
    }

    /// The size limits that would apply if the smallest member had `memory_bytes` of memory.
    #[doc(hidden)]
    pub fn size_limits_at(&self, memory_bytes: u64) -> SizeLimits {
        let limit = |position| self.effective_value(position, memory_bytes) as usize;
        SizeLimits {
            value_bytes: limit(PROTO_MAX_BULK_LEN),
            request_bytes: limit(CLIENT_QUERY_BUFFER_LIMIT),
            reply_bytes: limit(REPLY_MAX_BYTES),
            script_bytes: limit(SCRIPT_MAX_MEMORY),
            work_bytes: limit(COMMAND_MAX_MEMORY),
        }
    }

    /// Fails if a member with `memory_bytes` is too small for a limit that the operator has chosen.
    #[doc(hidden)]
    pub fn check_member(&self, memory_bytes: u64) -> Result<(), String> {
        let mut rows = SETTINGS.iter().zip(&self.values);
        rows.try_for_each(|(setting, value)| setting.check_memory(*value, memory_bytes))
    }

    /// Whether `disk-limit` is on. The store then refuses to grow before the disks are full, so that enough space
    /// remains to process deletions.
    pub fn wants_disk_limit(&self) -> bool {
        self.value(DISK_LIMIT) == 0
    }

    /// Whether nodes describe themselves to clients as a Redis cluster.
    pub fn is_cluster_enabled(&self) -> bool {
        self.value(CLUSTER_ENABLED) == 0
    }

    /// Whether every node reports itself as a master. Otherwise only the node that the Sentinel interface names does.
    pub fn are_all_nodes_masters(&self) -> bool {
        self.value(MASTER_ROLE) == 0
    }

    /// A command that takes this long or longer enters the slow log; `None` if no command does.
    pub fn slow_log_threshold(&self) -> Option<Duration> {
        let micros = self.value(SLOWLOG_LOG_SLOWER_THAN);
        (micros != NEVER).then(|| Duration::from_micros(micros))
    }

    /// The most entries of a node's slow log.
    pub fn slow_log_len_max(&self) -> usize {
        self.value(SLOWLOG_MAX_LEN) as usize
    }

    /// The most keys that a node tracks for client-side caching; 0 for no limit.
    #[doc(hidden)]
    pub fn tracked_keys_max(&self) -> usize {
        self.value(TRACKING_TABLE_MAX_KEYS) as usize
    }

    /// `LATENCY` shows the commands that take this long or longer; `None` if it shows none.
    #[doc(hidden)]
    pub fn latency_threshold(&self) -> Option<Duration> {
        let millis = self.value(LATENCY_MONITOR_THRESHOLD);
        (millis > 0).then(|| Duration::from_millis(millis))
    }

    /// The keyspace notifications that are switched on.
    pub(crate) fn notifications(&self) -> Notifications {
        Notifications(self.value(NOTIFY_KEYSPACE_EVENTS))
    }

    /// Whether `redeliver-pops` puts the elements of such a pop under a lease.
    pub(crate) fn redelivers(&self, is_blocking: bool) -> bool {
        let pops = self.value(REDELIVER_POPS);
        pops == ALL_POPS || (pops == BLOCKING_POPS && is_blocking)
    }

    /// The event after which a node acknowledges a lease on popped elements, according to `confirm-pops`.
    pub(crate) fn confirmation(&self) -> Confirmation {
        if self.value(CONFIRM_POPS) != BY_NEXT_COMMAND {
            return Confirmation::Arrival;
        }
        let seconds = self.value(CONFIRM_POPS_TIMEOUT);
        Confirmation::NextCommand { timeout: (seconds > 0).then(|| Duration::from_secs(seconds)) }
    }

    /// The name and the value of each setting, as `CONFIG GET` shows them.
    pub fn pairs(&self) -> impl Iterator<Item = (&'static str, String)> {
        self.pairs_at(Level::HIGHEST)
    }

    /// Like [`pairs`](Self::pairs), without the settings that were introduced after the feature level `level`.
    pub(crate) fn pairs_at(&self, level: Level) -> impl Iterator<Item = (&'static str, String)> {
        let rows = SETTINGS.iter().enumerate().filter(move |(_, setting)| setting.level <= level);
        let value_at = |position| self.effective_value(position, self.member_memory());
        rows.map(move |(position, setting)| (setting.name, setting.show(value_at(position), self)))
    }

    /// The users that `ACL SETUSER` has made or changed.
    #[doc(hidden)]
    pub fn users(&self) -> &Users {
        &self.users
    }

    /// The version of the settings: the number of changes to them, including changes to users and function libraries.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Whether these settings have a higher version than `other`, which must come from the same store.
    pub fn is_newer_than(&self, other: &Self) -> bool {
        self.changes > other.changes
    }

    /// The effective value of a setting, if the smallest member has `memory_bytes` of memory.
    fn effective_value(&self, position: usize, memory_bytes: u64) -> u64 {
        match SETTINGS[position].kind {
            Kind::Limit(scale) => scale.limit(self.value(position), memory_bytes),
            _ => self.value(position),
        }
    }

    fn value(&self, position: usize) -> u64 {
        self.values.get(position).copied().unwrap_or(SETTINGS[position].default)
    }

    /// The settings that a node sends to a gateway that is logged in as `user`.
    ///
    /// They contain that user's permissions, but no password hashes, other users or function libraries. They also omit
    /// `reserve-users`, which the node applies for the gateway.
    #[doc(hidden)]
    #[must_use]
    pub fn for_gateway_of(self, user: &User) -> Self {
        let mut users = Users::default();
        users.insert(user.clone().with_passwords(Some(Vec::new())));
        Self { users, libraries: Arc::default(), reserve_users: None, ..self }
    }

    /// The settings with which a gateway serves its clients, derived from the settings that it
    /// [received](Self::for_gateway_of) from a node.
    ///
    /// The gateway presents itself as a standalone master. Its `default` user has the permissions of the ACL user as
    /// which the gateway is logged in to the cluster. A client that logs in with that ACL user's own name needs
    /// one of `passwords`.
    #[doc(hidden)]
    #[must_use]
    pub fn at_gateway(mut self, passwords: impl IntoIterator<Item = PasswordHash>) -> Self {
        self.users = self.users.as_default_user(passwords.into_iter().collect());
        let changes = self.changes;
        self.change(&[(CLUSTER_ENABLED, 1), (MASTER_ROLE, 0)]);
        Self { changes, ..self }
    }

    /// Gives the settings at these positions new values, as one change.
    pub(crate) fn change(&mut self, new_values: &[(usize, u64)]) {
        self.changes += 1;
        for &(position, value) in new_values {
            let unset = SETTINGS.iter().take(position + 1).skip(self.values.len());
            self.values.extend(unset.map(|setting| setting.default));
            self.values[position] = value;
        }
    }

    /// Sets `reserve-keys`. The caller must increment the version.
    pub(crate) fn set_reserve_keys(&mut self, keys: ReserveKeys) {
        self.reserve_keys = Some(Arc::new(keys));
    }

    /// Sets `reserve-users` to the result of `parse_user_names`. The caller must increment the version.
    pub(crate) fn set_reserve_users(&mut self, names: Option<Arc<str>>) {
        self.reserve_users = names;
    }

    /// Sets, for each group, the [number of slots](Self::slots_in_motion) that determines its share of `maxmemory`
    /// during migrations. This counts as one change of the settings.
    ///
    /// A group's number never decreases until all migrations have ended. If a migration is reversed, it starts from a
    /// half-finished state, so the group may still need its earlier share.
    pub(crate) fn change_motion(&mut self, mut motion: BTreeMap<u64, u16>) {
        for (group, slots) in &mut motion {
            *slots = self.slots_in_motion(*group).max(*slots);
        }
        if motion != self.motion {
            self.changes += 1;
            self.motion = motion;
        }
    }

    /// Replaces the users, as one change.
    pub(crate) fn change_users(&mut self, users: Users) {
        self.changes += 1;
        self.users = users;
    }

    /// Replaces the libraries, as one change.
    pub(crate) fn change_libraries(&mut self, libraries: Libraries) {
        self.changes += 1;
        self.libraries = Arc::new(libraries);
    }

    /// Whether these settings are valid for a store at the feature level `level`.
    pub(crate) fn are_valid_at(&self, level: Level) -> bool {
        let mut rows = SETTINGS.iter().filter(|setting| setting.level <= level);
        let is_valid =
            |value: &u64| rows.next().is_some_and(|setting| setting.at(level).allows(*value));
        let is_unchanged = self.values.is_empty() && self.users.is_empty();
        self.values.iter().all(is_valid)
            && (self.reserve_keys.is_none() || SETTINGS[RESERVE_KEYS].level <= level)
            && (self.reserve_users.is_none() || SETTINGS[RESERVE_USERS].level <= level)
            && (self.motion.is_empty() || level.rules().keeps_shares_in_motion)
            && (self.library_count() == 0 || level.rules().has_functions)
            && if self.changes == 0 { is_unchanged } else { has_settings(level) }
    }

    /// Appends the settings to the header of a snapshot section. It writes nothing if `level` has no settings.
    pub(crate) fn write(&self, level: Level, out: &mut Vec<u8>) {
        if !has_settings(level) {
            return;
        }
        put_varint(out, self.changes);
        put_varint(out, self.values.len() as u64);
        for value in &self.values {
            put_varint(out, *value);
        }

        let Encoded { records, .. } = self.clone().into();
        put_varint(out, records.len() as u64);
        for record in records {
            out.extend(length(record.len()));
            out.extend_from_slice(&record);
        }
    }

    /// Reads what [`write`](Self::write) wrote.
    pub(crate) fn read(level: Level, input: &mut Input<'_>) -> Result<Self, String> {
        if !has_settings(level) {
            return Ok(Self::default());
        }
        let mut encoded = Encoded { changes: input.varint("setting")?, ..Encoded::default() };
        for _ in 0..input.varint("setting")? {
            encoded.values.push(input.varint("setting")?);
        }
        for _ in 0..input.varint("user")? {
            encoded.records.push(input.bytes("user", LIBRARIES_BYTES_MAX)?.into());
        }

        let settings = Self::try_from(encoded)?;
        if !settings.are_valid_at(level) {
            return Err(format!("the settings are not those of level {level}"));
        }
        Ok(settings)
    }
}

fn has_settings(level: Level) -> bool {
    SETTINGS[0].level <= level
}
