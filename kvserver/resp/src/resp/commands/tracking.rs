//! `CLIENT TRACKING` and its related commands, which provide client-side caching.

use std::collections::BTreeSet;

use oarlock_keyspace::Bytes;

use super::prelude::*;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::clients::ids_of;
use crate::resp::server_state::tracking::{Mode, TrackingStatus};

pub(super) static COMMANDS: &[Command] = &[
    Command {
        name: "client|tracking",
        summary: "Turns invalidations ON or OFF, with REDIRECT, BCAST, PREFIX, OPTIN, OPTOUT or NOLOOP",
        since: "6.0.0",
        group: Group::Connection,
        arity: AtLeast(3),
        flags: &[NoScript, Loading, Stale],
        handler: Local(tracking),
        ..DEFAULTS
    },
    Command {
        name: "client|caching",
        summary: "Says whether the keys of the next command are tracked: YES or NO",
        since: "6.0.0",
        group: Group::Connection,
        arity: Exactly(3),
        flags: &[NoScript, Loading, Stale],
        handler: Local(caching),
        ..DEFAULTS
    },
    Command {
        name: "client|getredir",
        summary: "Tells which client gets the invalidations of this one",
        since: "6.0.0",
        group: Group::Connection,
        arity: Exactly(2),
        flags: &[NoScript, Loading, Stale],
        handler: Local(getredir),
        ..DEFAULTS
    },
    Command {
        name: "client|trackinginfo",
        summary: "Tells how this connection tracks keys",
        since: "6.2.0",
        group: Group::Connection,
        arity: Exactly(2),
        flags: &[NoScript, Loading, Stale],
        handler: Local(trackinginfo),
        ..DEFAULTS
    },
];

/// The limits on the number and the total size of one client's `BCAST` prefixes. They bound the
/// cost of comparing each new prefix with all existing ones.
const PREFIXES_MAX: usize = 1024;
const PREFIXES_BYTES_MAX: usize = 64 << 10;

/// The options of `CLIENT TRACKING`.
#[derive(Default)]
struct Options {
    modes: Vec<Mode>,
    prefixes: Vec<Bytes>,
    redirect: Option<u64>,
    skips_own_writes: bool,
}

impl Options {
    fn parse(front: &FrontEnd, mut args: Args<'_>) -> CommandResult<Self> {
        let mut options = Self::default();
        while let Some(option) = args.take_keyword() {
            match option.as_slice() {
                b"BCAST" => options.modes.push(Mode::Broadcast),
                b"OPTIN" => options.modes.push(Mode::OptIn),
                b"OPTOUT" => options.modes.push(Mode::OptOut),
                b"NOLOOP" => options.skips_own_writes = true,
                _ if args.rest().is_empty() => return Err(CommandError::Syntax),
                b"PREFIX" => options.prefixes.push(args.take()?.clone()),
                b"REDIRECT" if options.redirect.is_some() => {
                    return Err(CommandError::new(
                        "A client can only redirect to a single other client",
                    ));
                }
                b"REDIRECT" => {
                    let id = args.take_integer()?.cast_unsigned();
                    if front.clients.get(id).is_none_or(|client| client.handle.is_none()) {
                        return Err(no_such_client(id, front));
                    }
                    options.redirect = Some(id);
                }
                _ => return Err(CommandError::Syntax),
            }
        }
        Ok(options)
    }

    /// The tracking mode that these options select. `earlier` is the client's current mode, if it
    /// is already tracking. Fails if the options conflict with each other or with that mode.
    fn mode_after(&self, earlier: Option<Mode>) -> CommandResult<Mode> {
        let cannot_switch = |what| {
            CommandError::new(format!(
                "You can't switch {what} before disabling tracking for this client, and then re-enabling it \
                 with a different mode."
            ))
        };
        let mode = self.modes.first().copied().unwrap_or_default();
        let is_mixed = self.modes.iter().any(|other| *other != mode);
        let is_broadcast = self.modes.contains(&Mode::Broadcast);

        Err(match (earlier, mode) {
            _ if !is_broadcast && !self.prefixes.is_empty() => {
                CommandError::new("PREFIX option requires BCAST mode to be enabled")
            }
            (Some(earlier), _) if (earlier == Mode::Broadcast) != is_broadcast => {
                cannot_switch("BCAST mode on/off")
            }
            _ if is_mixed && is_broadcast => {
                CommandError::new("OPTIN and OPTOUT are not compatible with BCAST")
            }
            _ if is_mixed => CommandError::new("You can't specify both OPTIN mode and OPTOUT mode"),
            (Some(Mode::OptIn), Mode::OptOut) | (Some(Mode::OptOut), Mode::OptIn) => {
                cannot_switch("OPTIN/OPTOUT mode")
            }
            _ => return Ok(mode),
        })
    }

    fn check_prefixes(&self, existing: &BTreeSet<Bytes>) -> CommandResult<()> {
        let bytes: usize = existing.iter().chain(&self.prefixes).map(|prefix| prefix.len()).sum();
        if existing.len() + self.prefixes.len() > PREFIXES_MAX || bytes > PREFIXES_BYTES_MAX {
            return Err(CommandError::new(format!(
                "a client may have {PREFIXES_MAX} prefixes of {PREFIXES_BYTES_MAX} bytes in all; use shorter ones"
            )));
        }
        for (nth, prefix) in self.prefixes.iter().enumerate() {
            let earlier = existing.iter().map(|other| ("an existing", other));
            let later = self.prefixes[nth + 1..].iter().map(|other| ("another provided", other));
            let overlap = earlier
                .chain(later)
                .find(|(_, other)| other.starts_with(prefix) || prefix.starts_with(other));
            if let Some((which, other)) = overlap {
                let prefix = String::from_utf8_lossy(prefix);
                let other = String::from_utf8_lossy(other);
                return Err(CommandError::new(format!(
                    "Prefix '{prefix}' overlaps with {which} prefix '{other}'. Prefixes for a single client \
                     must not overlap."
                )));
            }
        }
        Ok(())
    }
}

/// `CLIENT TRACKING ON | OFF [REDIRECT id] [PREFIX prefix …] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]`
fn tracking(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let switch = args.take_keyword();
    let options = Options::parse(context.front, args)?;
    match switch.as_deref() {
        // A Sentinel has no keys to track, but rueidis sends the same setup commands on all its
        // connections.
        Some(b"ON") if context.state.client.is_at_sentinel() => {}
        Some(b"ON") => turn_on(context, options)?,
        Some(b"OFF") => context.state.tracking = None,
        _ => return Err(CommandError::Syntax),
    }
    let tracking = context.state.tracking.as_ref().map(|tracking| tracking.status);
    context.state.client.update(|details| details.tracking = tracking);
    Ok(Reply::ok())
}

fn turn_on(Context { front, state, .. }: &mut Context<'_>, options: Options) -> CommandResult<()> {
    let earlier = state.tracking.as_deref();
    let mode = options.mode_after(earlier.map(|it| it.status.mode))?;
    options.check_prefixes(earlier.map_or(&BTreeSet::new(), |it| it.cache.prefixes()))?;

    let Options { mut prefixes, redirect, skips_own_writes, .. } = options;
    if mode == Mode::Broadcast && prefixes.is_empty() {
        prefixes.push(Bytes::default());
    }
    let tracking = match &mut state.tracking {
        Some(tracking) => tracking,
        none => none.insert(Box::new(front.new_tracking_id(&state.client)?)),
    };
    tracking.status =
        TrackingStatus { mode, skips_own_writes, redirect, is_redirect_broken: false };
    tracking.cache.set_skips_own_writes(skips_own_writes);
    for prefix in prefixes {
        tracking.cache.add_prefix(prefix);
    }
    Ok(())
}

/// `CLIENT CACHING YES | NO`
fn caching(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let Some(tracking) = &mut context.state.tracking else {
        return Err(CommandError::new(
            "CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT \
             mode enabled",
        ));
    };
    let only_in = |word, mode| {
        Err(CommandError::new(format!(
            "CLIENT CACHING {word} is only valid when tracking is enabled in {mode} mode."
        )))
    };
    match (args.take_keyword().as_deref(), tracking.status.mode) {
        (Some(b"YES"), Mode::OptIn) | (Some(b"NO"), Mode::OptOut) => {
            tracking.has_opted = true;
            Ok(Reply::ok())
        }
        (Some(b"YES"), _) => only_in("YES", "OPTIN"),
        (Some(b"NO"), _) => only_in("NO", "OPTOUT"),
        _ => Err(CommandError::Syntax),
    }
}

/// `CLIENT GETREDIR`
fn getredir(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Ok(Reply::Integer(context.state.client.details().redirect()))
}

/// `CLIENT TRACKINGINFO`
fn trackinginfo(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let tracking = context.state.tracking.as_deref();
    let TrackingStatus { mode, skips_own_writes, is_redirect_broken, .. } =
        tracking.map_or_default(|it| it.status);
    let has_opted = tracking.is_some_and(|it| it.has_opted);
    let flags = [
        ("on", tracking.is_some()),
        ("off", tracking.is_none()),
        ("bcast", mode == Mode::Broadcast),
        ("optin", mode == Mode::OptIn),
        ("caching-yes", mode == Mode::OptIn && has_opted),
        ("optout", mode == Mode::OptOut),
        ("caching-no", mode == Mode::OptOut && has_opted),
        ("noloop", skips_own_writes),
        ("broken_redirect", is_redirect_broken),
    ];
    let flags = flags
        .into_iter()
        .filter(|(_, is_set)| *is_set)
        .map(|(name, _)| Reply::bulk(name))
        .collect();
    let prefixes =
        tracking.iter().flat_map(|it| it.cache.prefixes()).cloned().map(Reply::bulk).collect();

    Ok(Reply::map([
        ("flags", Reply::Set(flags)),
        ("redirect", getredir(context, args)?),
        ("prefixes", Reply::Array(prefixes)),
    ]))
}

/// The error for a `REDIRECT` to `id`. Its beginning is that of Redis.
fn no_such_client(id: u64, front: &FrontEnd) -> CommandError {
    let status = front.store.status();
    let mut others =
        status.members.iter().filter(|it| it.id != status.id && front.other_node_count() > 0);
    let hint = others.find(|it| ids_of(it.id.0).contains(&id)).map(|other| {
        format!(" at this node, but is one of node {}; connect both clients to one node, or to a gateway", other.id)
    });
    CommandError::new(format!(
        "The client ID you want redirect to does not exist{}",
        hint.unwrap_or_default()
    ))
}
