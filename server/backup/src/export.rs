//! Writes the keys of a backup as an RDB file, for `oarlock export` and for `redis-cli --rdb`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use oarlock_keyspace::rdb_file::{self, Destination, Exported, RdbWriter};
use oarlock_shards::node::{FIRST, Replayed, group_dir};
use oarlock_shards::{GroupId, Slots};
use oarlock_storage::inspect::{Salvage, Scratch};

/// Replays the `groups` of the backup in `dir` one by one, and writes their keys to `file` without syncing it.
/// `on_key` gets the number of keys so far.
pub fn write_rdb(
    dir: &Path,
    groups: &BTreeMap<GroupId, Vec<Slots>>,
    scratch: &Arc<Scratch>,
    file: &File,
    destination: Option<Destination>,
    mut on_key: impl FnMut(u64),
) -> io::Result<Exported> {
    let is_valkey = destination.is_some_and(Destination::has_valkey_types);
    let mut writer = RdbWriter::begin(file, is_valkey)?.for_server(destination);
    let mut exported = Exported::default();

    for (&group, slots) in groups {
        let folder = if group == FIRST { dir.to_owned() } else { group_dir(dir, group) };
        let salvage = read_whole(&folder)?;
        let replayed =
            Replayed::on_disk(group, salvage.snapshot.as_ref(), &salvage.entries, scratch)
                .map_err(io::Error::other)?;
        drop(salvage);
        rdb_file::export((replayed.keyspace(), slots), &mut writer, &mut exported, &mut on_key)?;
    }
    writer.finish()?;
    Ok(exported)
}

fn read_whole(dir: &Path) -> io::Result<Salvage> {
    let salvage = Salvage::read(dir).map_err(io::Error::other)?;
    let lost = salvage.given_up.join("; ");
    if !lost.is_empty() {
        return Err(io::Error::other(format!(
            "{} is damaged, and has lost: {lost}",
            dir.display()
        )));
    }
    Ok(salvage)
}
