//! The encodings of a slot migration's steps, of their results, and of a group's migration phases.
//!
//! At feature level 1 the store has only strings, and the encodings of that level cannot represent any other record. A
//! step, result or phase is written in the level 1 encoding whenever it fits. Otherwise it is written as an enum
//! variant that level 2 has added. So a group at level 1 writes only bytes that a release with only level 1 can read,
//! and a migration can continue while the level is raised.
//!
//! These encodings are stored in logs and snapshots, so the order of variants and fields must not change.

use oarlock_kvserver::Bytes;
use oarlock_kvserver::sharding::{Key, Kind, MovingRecord, MovingValue};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::dirty_keys::DirtyKeys;
use crate::group::messages::{Cursor, MoveProgress, Page, Release, Step};
use crate::group::ownership::Phase;
use crate::sessions::SessionPage;

/// Encodes a type as its format, which converts from and to it.
macro_rules! encode_as {
    ($type:ty, $format:ty) => {
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                <$format>::from(self).serialize(serializer)
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                <$format>::deserialize(deserializer).map(Self::from)
            }
        }
    };
}

encode_as!(Step, StepFormat);
encode_as!(MoveProgress, ProgressFormat);
encode_as!(Phase, PhaseFormat);

#[derive(Serialize, Deserialize)]
enum StepFormat {
    Create,
    ExportStrings(StringCursor, u32, Release),
    InstallStrings(Box<StringPage>),
    Delete(u32),
    Export(Cursor, u32, Release),
    Install(Box<Page>),
    Withdraw,
    Discard(u32),
}

impl From<&Step> for StepFormat {
    fn from(step: &Step) -> Self {
        match *step {
            Step::Create => Self::Create,
            Step::Export { ref from, page_bytes, release } if from.fits_level_one() => {
                Self::ExportStrings(from.into(), page_bytes, release)
            }
            Step::Export { ref from, page_bytes, release } => {
                Self::Export(from.clone(), page_bytes, release)
            }
            Step::Install(ref page) if page.fits_level_one() => {
                Self::InstallStrings(StringPage::of(page))
            }
            Step::Install(ref page) => Self::Install(page.clone()),
            Step::Delete { page_bytes } => Self::Delete(page_bytes),
            Step::Withdraw => Self::Withdraw,
            Step::Discard { page_bytes } => Self::Discard(page_bytes),
        }
    }
}

impl From<StepFormat> for Step {
    fn from(format: StepFormat) -> Self {
        match format {
            StepFormat::Create => Self::Create,
            StepFormat::ExportStrings(from, page_bytes, release) => {
                Self::Export { from: from.into(), page_bytes, release }
            }
            StepFormat::Export(from, page_bytes, release) => {
                Self::Export { from, page_bytes, release }
            }
            StepFormat::InstallStrings(page) => Self::Install(page.into_page()),
            StepFormat::Install(page) => Self::Install(page),
            StepFormat::Delete(page_bytes) => Self::Delete { page_bytes },
            StepFormat::Withdraw => Self::Withdraw,
            StepFormat::Discard(page_bytes) => Self::Discard { page_bytes },
        }
    }
}

#[derive(Serialize, Deserialize)]
enum ProgressFormat {
    ExportedStrings(Box<StringPage>),
    WantsStrings(StringCursor),
    Arrived,
    Done,
    Refused(String),
    Exported(Box<Page>),
    Wants(Cursor),
    Kept,
}

impl From<&MoveProgress> for ProgressFormat {
    fn from(progress: &MoveProgress) -> Self {
        match progress {
            MoveProgress::Exported(page) if page.fits_level_one() => {
                Self::ExportedStrings(StringPage::of(page))
            }
            MoveProgress::Exported(page) => Self::Exported(page.clone()),
            MoveProgress::Wants(from) if from.fits_level_one() => Self::WantsStrings(from.into()),
            MoveProgress::Wants(from) => Self::Wants(from.clone()),
            MoveProgress::Arrived => Self::Arrived,
            MoveProgress::Done => Self::Done,
            MoveProgress::Kept => Self::Kept,
            MoveProgress::Refused(reason) => Self::Refused(reason.clone()),
        }
    }
}

impl From<ProgressFormat> for MoveProgress {
    fn from(format: ProgressFormat) -> Self {
        match format {
            ProgressFormat::ExportedStrings(page) => Self::Exported(page.into_page()),
            ProgressFormat::Exported(page) => Self::Exported(page),
            ProgressFormat::WantsStrings(from) => Self::Wants(from.into()),
            ProgressFormat::Wants(from) => Self::Wants(from),
            ProgressFormat::Arrived => Self::Arrived,
            ProgressFormat::Done => Self::Done,
            ProgressFormat::Kept => Self::Kept,
            ProgressFormat::Refused(reason) => Self::Refused(reason),
        }
    }
}

#[derive(Serialize, Deserialize)]
enum PhaseFormat {
    LeavingStrings(DirtyKeys<Bytes>, bool),
    DeletingStrings(Bytes),
    Left,
    ArrivingStrings(StringCursor),
    Arrived,
    Leaving(DirtyKeys<Key>, bool),
    Deleting(Key),
    Arriving(Cursor),
    Kept,
}

impl From<&Phase> for PhaseFormat {
    fn from(phase: &Phase) -> Self {
        match phase {
            Phase::Leaving { dirty_keys, is_released } => {
                if dirty_keys.since(0).all(|(_, key)| key.is_of_client()) {
                    Self::LeavingStrings(dirty_keys.map(bytes_of), *is_released)
                } else {
                    Self::Leaving(dirty_keys.clone(), *is_released)
                }
            }
            Phase::Deleting { through } if through.is_of_client() => {
                Self::DeletingStrings(bytes_of(through))
            }
            Phase::Deleting { through } => Self::Deleting(through.clone()),
            Phase::Left => Self::Left,
            Phase::Arriving(from) if from.fits_level_one() => Self::ArrivingStrings(from.into()),
            Phase::Arriving(from) => Self::Arriving(from.clone()),
            Phase::Arrived => Self::Arrived,
            Phase::Kept => Self::Kept,
        }
    }
}

impl From<PhaseFormat> for Phase {
    fn from(format: PhaseFormat) -> Self {
        match format {
            PhaseFormat::LeavingStrings(dirty_keys, is_released) => {
                Self::Leaving { dirty_keys: dirty_keys.map(key_of), is_released }
            }
            PhaseFormat::Leaving(dirty_keys, is_released) => {
                Self::Leaving { dirty_keys, is_released }
            }
            PhaseFormat::DeletingStrings(through) => Self::Deleting { through: key_of(&through) },
            PhaseFormat::Deleting(through) => Self::Deleting { through },
            PhaseFormat::Left => Self::Left,
            PhaseFormat::ArrivingStrings(from) => Self::Arriving(from.into()),
            PhaseFormat::Arriving(from) => Self::Arriving(from),
            PhaseFormat::Arrived => Self::Arrived,
            PhaseFormat::Kept => Self::Kept,
        }
    }
}

/// A [`Cursor`] of level 1.
#[derive(Serialize, Deserialize)]
struct StringCursor {
    copied_through: Option<Bytes>,
    is_copied: bool,
    keys_version: u64,
    sessions_version: u64,
}

impl From<&Cursor> for StringCursor {
    fn from(cursor: &Cursor) -> Self {
        let Cursor { is_copied, keys_version, sessions_version, .. } = *cursor;
        let copied_through = cursor.copied_through.as_ref().map(bytes_of);
        Self { copied_through, is_copied, keys_version, sessions_version }
    }
}

impl From<StringCursor> for Cursor {
    fn from(cursor: StringCursor) -> Self {
        let StringCursor { is_copied, keys_version, sessions_version, .. } = cursor;
        let copied_through = cursor.copied_through.as_ref().map(key_of);
        Self { copied_through, is_copied, keys_version, sessions_version, unfinished: None }
    }
}

/// A [`Page`] of level 1.
#[derive(Serialize, Deserialize)]
struct StringPage {
    from: StringCursor,
    to: StringCursor,
    records: Vec<StringRecord>,
    sessions: SessionPage,
    backlog: u64,
    is_last: bool,
    fencing_number: u64,
}

impl StringPage {
    fn of(page: &Page) -> Box<Self> {
        Box::new(Self {
            from: (&page.from).into(),
            to: (&page.to).into(),
            records: page.records.iter().map(StringRecord::from).collect(),
            sessions: page.sessions.clone(),
            backlog: page.backlog,
            is_last: page.is_last,
            fencing_number: page.fencing_number,
        })
    }

    fn into_page(self) -> Box<Page> {
        Box::new(Page {
            from: self.from.into(),
            to: self.to.into(),
            records: self.records.into_iter().map(MovingRecord::from).collect(),
            sessions: self.sessions,
            backlog: self.backlog,
            is_last: self.is_last,
            fencing_number: self.fencing_number,
            last_collection_number: 0,
        })
    }
}

/// A [`MovingRecord`] of level 1.
#[derive(Serialize, Deserialize)]
struct StringRecord {
    key: Bytes,
    value: Option<Bytes>,
    millis_left: Option<u64>,
}

impl From<&MovingRecord> for StringRecord {
    fn from(MovingRecord { key, value, .. }: &MovingRecord) -> Self {
        Self {
            key: bytes_of(key),
            value: value.as_ref().map(|value| value.bytes.clone()),
            millis_left: value.as_ref().and_then(|value| value.millis_left),
        }
    }
}

impl From<StringRecord> for MovingRecord {
    fn from(StringRecord { key, value, millis_left }: StringRecord) -> Self {
        let value = value.map(|bytes| MovingValue { kind: Kind::String, bytes, millis_left });
        Self { key: key_of(&key), value, is_continued: false }
    }
}

fn bytes_of(key: &Key) -> Bytes {
    key.bytes().into()
}

fn key_of(bytes: &Bytes) -> Key {
    Key::new(0, bytes, None)
}
