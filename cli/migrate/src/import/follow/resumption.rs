//! Decides whether an interrupted import may resume.
//!
//! The clients may have been switched to the cluster in the meantime. Resuming would then undo everything that they
//! have written.

use std::collections::BTreeSet;

use anyhow::bail;
use oarlock_cli::progress::clock;

use super::follower::Sides;
use super::{checker, link, other_writers};
use crate::import::live::Comparison;
use crate::import::report::name_of_key;
use crate::import::server::SourceSession;
use crate::import::state::Baseline;

/// How many of the differing keys are listed when the import refuses to resume.
const KEYS_SHOWN: usize = 10;

/// Fails if resuming could undo writes of other clients. That is the case if the nodes' write counters cannot rule out
/// such writes since `baseline`, and some keys differ between the cluster and the source. This function changes
/// nothing.
pub(super) fn check(sides: &Sides<'_>, baseline: &Baseline) -> anyhow::Result<()> {
    let Sides { copier, databases, .. } = sides;
    if other_writers::are_ruled_out_since(copier.target, baseline) {
        return Ok(());
    }

    let progress = copier.report.progress;
    progress.print(
        "another client may have written to the cluster since the interruption; comparing all keys",
    );
    let mut live = Comparison {
        source: SourceSession(link::connect(&sides.server())?.0),
        cluster: copier.target.session(),
        clock: Some(copier.report.clock),
        different: BTreeSet::new(),
        with_expiring_fields: BTreeSet::new(),
    };
    let mut count = 0;
    checker::all(&mut live, databases, &mut |more| {
        count += more;
        progress.update(|| format!("{count} keys compared, {}", clock(progress.elapsed())));
        Ok(())
    })?;
    if live.different.is_empty() {
        return Ok(());
    }

    for (db, key) in live.different.iter().take(KEYS_SHOWN) {
        copier
            .report
            .print(format_args!("would be deleted or replaced: {}", name_of_key(*db, key)));
    }
    bail!(
        "resuming would delete or replace {} keys of the cluster, so nothing was changed. If the \
         clients use Oarlock already, do not run the import again. If they still use the source, \
         add --replace",
        live.different.len()
    )
}
