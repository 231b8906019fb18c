//! The Redis and Valkey commands that Oarlock does not implement. Their errors and the manual give
//! the reasons, and ACL rules may still name them.

use oarlock_keyspace::Bytes;
use oarlock_keyspace::commands::CommandError;

/// Some commands and subcommands, and why Oarlock lacks them.
pub(super) struct Missing {
    pub(super) names: &'static str,
    pub(super) reason: &'static str,
}

/// Those of Redis 7.4.
pub(super) const MISSING: &[Missing] = &[
    Missing {
        names: "failover psync",
        reason: "the nodes replicate by Raft; see `oarlock member`, `oarlock import --follow` and `oarlock export`",
    },
    Missing {
        names: "cluster|addslots cluster|addslotsrange cluster|bumpepoch cluster|count-failure-reports \
                cluster|delslots cluster|delslotsrange cluster|failover cluster|flushslots cluster|forget \
                cluster|links cluster|meet cluster|replicate cluster|reset cluster|saveconfig \
                cluster|set-config-epoch cluster|setslot cluster|slaves",
        reason: "`oarlock member` and `oarlock group` show and change the cluster",
    },
    Missing {
        names: "migrate",
        reason: "a command cannot call another server; use DUMP and RESTORE",
    },
    Missing {
        names: "module|load module|loadex module|unload",
        reason: "native code could compute differently at each replica",
    },
    Missing { names: "shutdown", reason: "a node stops at SIGTERM" },
    Missing {
        names: "pfdebug pfselftest script|debug",
        reason: "it concerns the inside of Redis, as does all of DEBUG but DEBUG ERROR",
    },
];

/// Those of Redis 8.8, Valkey 9.1 and Sentinels.
const OTHER_SERVERS_COMMANDS: &str = "arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget \
    armset arnext arop arring arscan arseek arset client|capa client|import-source clusterscan \
    cluster|cancelslotmigrations cluster|flushslot cluster|getslotmigrations cluster|migrateslots cluster|migration \
    cluster|slot-stats cluster|syncslots commandlog digest hotkeys increx script|show \
    sentinel|config sentinel|debug sentinel|flushconfig sentinel|info-cache sentinel|is-master-down-by-addr \
    sentinel|monitor sentinel|pending-scripts sentinel|remove sentinel|reset sentinel|set sentinel|simulate-failure \
    trimslots vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim \
    xcfgset xidmprecord xnack";

/// Whether any of those servers has a command or subcommand of this `name`, which Oarlock lacks.
pub(super) fn is_missing(name: &str) -> bool {
    MISSING
        .iter()
        .map(|it| it.names)
        .chain([OTHER_SERVERS_COMMANDS])
        .flat_map(str::split_whitespace)
        .any(|it| it == name)
}

/// Adds the reason to the `error` for the unknown command in `arguments`. Clients look for the error's beginning.
pub(in crate::resp) fn explain(arguments: &[Bytes], error: CommandError) -> CommandError {
    let is_given = |name: &str| {
        name.split('|').enumerate().all(|(nth, word)| {
            arguments.get(nth).is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()))
        })
    };
    match MISSING.iter().find(|it| it.names.split_whitespace().any(is_given)) {
        Some(Missing { reason, .. }) => {
            CommandError::new(format!("{} Oarlock lacks it: {reason}", error.message().trim_end()))
        }
        None => error,
    }
}
