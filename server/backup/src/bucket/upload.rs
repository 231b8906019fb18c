//! Streams one backup from the nodes to a bucket, without a local copy.
//!
//! The snapshot and the log are split into *chunks* by content-defined chunking (`FastCDC`). A snapshot's files are
//! immutable, so they produce the same chunks in the next backup, even at a different offset. Those chunks are not
//! uploaded again.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use fastcdc::v2020::FastCDC;
use oarlock_bucket::Bucket;
use oarlock_shards::GroupId;
use oarlock_shards::node::FIRST;
use oarlock_storage::Entry;
use sha2::{Digest as _, Sha256};

use super::head;
use super::layout::{ClusterFolder, exists, pack};
use super::manifest::{Chunk, GroupCopy, Manifest, SnapshotHead};
use super::owner::{self, Evidence};
use crate::archive::blocks;
use crate::archive::names::unix_time;
use crate::copy::{Summary, copy_to};
use crate::error::Error;
use crate::incomplete::Incomplete;
use crate::message::Contents;
use crate::names::{Origin, name_of, time_in};
use crate::source::Source;
use crate::target::{GroupWriter, Target};

const CHUNK_BYTES_MIN: usize = 512 << 10;
const CHUNK_BYTES_USUAL: usize = 2 << 20;
const CHUNK_BYTES_MAX: usize = 8 << 20;

/// Makes a manual backup of the cluster `cluster_id` in the bucket folder `place`. Unlike a scheduled backup, a manual
/// one is never deleted automatically. Returns the backup's address and a summary.
pub fn back_up_by_hand(
    source: &Source<'_>,
    place: &Bucket,
    cluster_id: u64,
    pins: &Incomplete,
) -> Result<(String, Summary), Error> {
    let cluster = ClusterFolder { place: place.clone(), cluster_id };
    back_up(source, &cluster, &name_of(Origin::Hand, unix_time().as_secs()), Some(pins), false)
}

/// Makes the backup `name`. Returns its address and a summary.
pub(crate) fn back_up(
    source: &Source<'_>,
    cluster: &ClusterFolder,
    name: &str,
    pins: Option<&Incomplete>,
    has_archive: bool,
) -> Result<(String, Summary), Error> {
    source.report("listing the objects in the bucket");
    let previous = newest_backup(cluster)?;
    let upload = Upload {
        chunks: cluster.chunks(),
        present: RefCell::new(chunks_to_reuse(cluster, previous.as_deref())?),
        groups: RefCell::default(),
        sent_bytes: Cell::new(0),
        bootstrap: Cell::new(None),
    };
    let mut summary = copy_to(source, &upload, pins)?;
    let mut manifest = Manifest::new(upload.groups.take(), has_archive);

    // Check that all chunks still exist. Another node may have deleted some in the meantime, and some servers
    // acknowledge writes that they do not keep.
    let tags = tags_in(&upload.chunks)?;
    for unlisted in manifest.chunks().filter(|chunk| !tags.contains_key(&chunk.name)) {
        if !exists(&upload.chunks, &unlisted.name)? {
            return Err(Error::Failed(format!(
                "{} was written, and is gone",
                upload.chunks.address_of(&unlisted.name)
            )));
        }
    }
    // `oarlock backup` learns the bootstrap number only from the copy. The chunks alone change no history.
    if let Some(bootstrap) = upload.bootstrap.get()
        && let Evidence::Unreadable(error) = owner::check(cluster, bootstrap)?
    {
        // A manual backup deletes nothing, so it needs no proof of ownership. A scheduled one is followed by pruning.
        if !matches!(time_in(name), Some((Origin::Hand, _))) {
            return Err(error);
        }
        manifest.may_be_foreign = true;
    }
    if has_archive {
        manifest.groups.keys().try_for_each(|group| head::create(cluster, *group))?;
    }
    if previous.is_none() {
        head::create_for_backups(cluster)?;
    }
    source.check_not_stopped()?;
    manifest.write(&cluster.backups(), name)?;
    head::record_backup(cluster, name)?;

    let [sent, all] =
        [upload.sent_bytes.get(), manifest.bytes()].map(|bytes| bytes.div_ceil(1 << 10));
    summary.description = format!("{}; {sent} of its {all} KiB were sent", summary.description);
    Ok((cluster.backups().address_of(name), summary))
}

fn newest_backup(cluster: &ClusterFolder) -> Result<Option<String>, Error> {
    let objects = cluster.backups().objects()?;
    let dated = objects.into_iter().filter_map(|it| Some((time_in(&it.name)?.1, it.name)));
    Ok(dated.max().map(|(_, name)| name))
}

/// The chunks of the `previous` backup that are still in the bucket, unchanged.
fn chunks_to_reuse(
    cluster: &ClusterFolder,
    previous: Option<&str>,
) -> Result<BTreeMap<String, Chunk>, Error> {
    let Some(Ok(manifest)) = previous.map(|name| Manifest::read(&cluster.backups(), name)) else {
        return Ok(BTreeMap::new());
    };
    let tags = tags_in(&cluster.chunks())?;
    let unchanged = manifest.chunks().filter(|chunk| tags.get(&chunk.name) == Some(&chunk.tag));
    Ok(unchanged.map(|chunk| (chunk.name.clone(), chunk.clone())).collect())
}

fn tags_in(folder: &Bucket) -> Result<BTreeMap<String, String>, Error> {
    Ok(folder.objects()?.into_iter().map(|it| (it.name, it.tag)).collect())
}

pub(super) fn name_of_chunk(content: &[u8]) -> String {
    hex::encode(Sha256::digest(content))
}

struct Upload {
    chunks: Bucket,
    present: RefCell<BTreeMap<String, Chunk>>,
    groups: RefCell<BTreeMap<u64, GroupCopy>>,
    sent_bytes: Cell<u64>,
    /// The bootstrap number in the last configuration of group 1 that has been copied.
    bootstrap: Cell<Option<u64>>,
}

impl Upload {
    /// Cuts chunks off the front of `unsent` and stores them, until fewer than `bytes_min` bytes remain. Appends the
    /// chunks to `stored`.
    fn store(
        &self,
        unsent: &mut Vec<u8>,
        bytes_min: usize,
        stored: &mut Vec<Chunk>,
    ) -> Result<(), Error> {
        while unsent.len() >= bytes_min {
            let cutter = FastCDC::new(unsent, CHUNK_BYTES_MIN, CHUNK_BYTES_USUAL, CHUNK_BYTES_MAX);
            let (_, end) = cutter.cut(0, unsent.len());
            stored.push(self.store_chunk(&unsent[..end])?);
            unsent.drain(..end);
        }
        Ok(())
    }

    fn store_chunk(&self, content: &[u8]) -> Result<Chunk, Error> {
        let name = name_of_chunk(content);
        if let Some(chunk) = self.present.borrow().get(&name) {
            return Ok(chunk.clone());
        }
        let packed = pack(content);
        let chunk =
            Chunk { tag: self.chunks.put(&name, &packed)?, bytes: packed.len() as u64, name };
        self.sent_bytes.set(self.sent_bytes.get() + chunk.bytes);
        self.present.borrow_mut().insert(chunk.name.clone(), chunk.clone());
        Ok(chunk)
    }
}

impl Target for Upload {
    fn begin(
        &self,
        group: GroupId,
        contents: &Contents,
    ) -> Result<Box<dyn GroupWriter + '_>, Error> {
        let snapshot = contents.snapshot.as_ref().map(|head| SnapshotHead {
            index: head.last_included.index,
            term: head.last_included.term,
            configuration: head.configuration.to_vec(),
        });
        if group == FIRST {
            let number = snapshot.as_ref().and_then(|it| owner::bootstrap_in(&it.configuration));
            self.bootstrap.set(number);
        }
        let Contents { current_term, last_index, .. } = *contents;
        let copy = GroupCopy { current_term, snapshot, last_index, ..GroupCopy::default() };
        Ok(Box::new(GroupUpload {
            upload: self,
            group,
            copy,
            content: Vec::new(),
            log: Vec::new(),
        }))
    }

    fn discard(&self) -> Result<(), Error> {
        self.groups.take();
        Ok(())
    }
}

struct GroupUpload<'a> {
    upload: &'a Upload,
    group: GroupId,
    copy: GroupCopy,
    /// The snapshot bytes, and in `log` the log bytes, that are not in a chunk yet.
    content: Vec<u8>,
    log: Vec<u8>,
}

impl GroupWriter for GroupUpload<'_> {
    fn add_to_snapshot(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.content.extend_from_slice(bytes);
        self.upload.store(&mut self.content, CHUNK_BYTES_MAX, &mut self.copy.content)
    }

    fn append(&mut self, entries: &[Entry]) -> Result<(), Error> {
        if self.group == FIRST
            && let Some(number) = entries.iter().rev().find_map(owner::bootstrap_in_entry)
        {
            self.upload.bootstrap.set(Some(number));
        }
        blocks::write(&mut self.log, entries)?;
        self.upload.store(&mut self.log, CHUNK_BYTES_MAX, &mut self.copy.log)
    }

    fn finish(mut self: Box<Self>) -> Result<(), Error> {
        self.upload.store(&mut self.content, 1, &mut self.copy.content)?;
        self.upload.store(&mut self.log, 1, &mut self.copy.log)?;
        self.upload.groups.borrow_mut().insert(self.group.0, self.copy);
        Ok(())
    }
}
