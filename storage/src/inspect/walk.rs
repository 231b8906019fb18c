//! Walks one segment from its header to its end, skipping over defects.

use super::Defect;
use crate::StorageError;
use crate::disk::files::Files;
use crate::disk::reading::scan::{End, Scan};
use crate::disk::reading::segment_reader::{OpenedSegment, SegmentReader};
use crate::disk::segment;
use crate::format::{BatchHeader, Identity, SegmentHead};

/// A piece of a segment.
pub(super) enum Item<'a> {
    Head(&'a SegmentHead),
    /// A valid batch: its offset, its header, and all its bytes.
    Batch(usize, &'a BatchHeader, &'a [u8]),
    Defect(Defect),
    /// The offset after the last batch, and what is there.
    End(usize, End),
}

/// Passes every item of segment `number` to `visit`, in order. Corruption is an item; an error
/// means that the file could not be read.
pub(super) fn walk(
    files: &Files,
    identity: Identity,
    number: u64,
    visit: &mut dyn FnMut(Item<'_>),
) -> Result<(), StorageError> {
    let opened = SegmentReader { files, identity, map: false }.open(number);
    let OpenedSegment { file, head, old_content } = match opened {
        Ok(opened) => opened,
        Err(error) => {
            visit(Item::Defect(Defect::from_error(error)?));
            return Ok(());
        }
    };
    visit(Item::Head(&head));
    let bytes = file.read_at(0, head.file_bytes)?;
    let defect = |at: usize, what: String| {
        Item::Defect(Defect { path: files.path(&segment::name(number)), offset: at as u64, what })
    };
    let mut scan = Scan::new(&head);
    let gap_at = scan.at() - head.padding_bytes() as usize;
    if !old_content.is_padding_intact(gap_at, &bytes[gap_at..scan.at()]) {
        visit(defect(gap_at, "the padding has changed; nothing depends on it".to_owned()));
    }

    loop {
        let at = scan.at();
        let rest = &bytes[at.min(bytes.len())..];
        if let Some((header, batch)) = scan.batch(rest) {
            visit(Item::Batch(at, &header, batch));
            let end = at + batch.len();
            let gap = &rest[batch.len()..rest.len().min(scan.at() - at)];
            if !old_content.is_padding_intact(end, gap) {
                let what = format!("there should be zeros after {header}; nothing depends on it");
                visit(defect(end, what));
            }
            continue;
        }
        match old_content.classify_end(&scan, rest) {
            Ok(end) => visit(Item::End(at, end)),
            Err(found) => {
                visit(defect(at, found.what));
                if let Some((at, header)) = scan.find_later_batch(rest) {
                    scan.skip_to(at, &header);
                    continue;
                }
            }
        }
        return Ok(());
    }
}
