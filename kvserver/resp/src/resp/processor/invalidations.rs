//! Writes the invalidations for client-side caching, or passes them to the connection to which they are redirected.

use std::task::Wake;

use oarlock_keyspace::Protocol;
use oarlock_keyspace::reply::Writer;

use crate::listeners::invalidations::Invalidation;
use crate::resp::commands::context::ClientState;
use crate::resp::server_state::FrontEnd;

/// A client of RESP2 gets invalidations as messages on this channel.
const CHANNEL: &[u8] = b"__redis__:invalidate";

/// Whether the client tracks keys, or gets the invalidations of another client.
pub(super) fn may_be_due(state: &ClientState) -> bool {
    state.tracking.is_some() || state.client.redirected.has_any()
}

/// Whether the client's own invalidations go to another connection.
pub(super) fn are_redirected(state: &ClientState) -> bool {
    state.tracking.as_ref().is_some_and(|it| it.status.redirect.is_some())
}

/// Appends the invalidations of the client's own cache to `out`, or redirects them.
pub(super) fn pass_on_own(front: &FrontEnd, state: &mut ClientState, out: &mut Vec<u8>) {
    let Some(tracking) = state.tracking.as_mut().filter(|it| it.cache.invalidations.has_any())
    else {
        return;
    };
    let invalidations = tracking.cache.invalidations.take();
    let writer = &mut Writer { out, protocol: state.protocol };
    let takes_pushes = state.protocol == Protocol::Resp3;

    match tracking.status.redirect.map(|id| front.clients.get(id).ok_or(id)) {
        None if takes_pushes => invalidations.iter().for_each(|it| write(it, writer)),
        None => {}
        Some(Ok(target)) => {
            for invalidation in invalidations {
                target.redirected.push(invalidation);
            }
            target.wake();
        }
        Some(Err(id)) => {
            tracking.status.is_redirect_broken = true;
            state.client.update(|details| details.tracking = Some(tracking.status));
            if takes_pushes {
                writer.push(2);
                writer.bulk(b"tracking-redir-broken");
                writer.integer(id.cast_signed());
            }
        }
    }
}

/// Appends the invalidations that other clients have redirected to this one.
pub(super) fn write_redirected(state: &ClientState, out: &mut Vec<u8>) {
    let redirected = state.client.redirected.take();
    if state.protocol == Protocol::Resp3 || state.subscriber.is_some() {
        let mut writer = Writer { out, protocol: state.protocol };
        for invalidation in &redirected {
            write(invalidation, &mut writer);
        }
    }
}

fn write(invalidation: &Invalidation, writer: &mut Writer<'_>) {
    if writer.protocol == Protocol::Resp3 {
        writer.push(2);
        writer.bulk(b"invalidate");
    } else {
        writer.push(3);
        writer.bulk(b"message");
        writer.bulk(CHANNEL);
    }
    let Invalidation::Keys(keys) = invalidation else { return writer.null() };
    writer.array(keys.len());
    for key in &**keys {
        writer.bulk(key);
    }
}
