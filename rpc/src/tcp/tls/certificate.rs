//! The fields of an X.509 certificate (RFC 5280) that rustls checks but does not tell.
//!
//! Nothing here decides whether a certificate is signed by the right authority.

use std::fmt;
use std::time::{Duration, SystemTime};

const BOOLEAN: u8 = 0x01;
const OBJECT_ID: u8 = 0x06;
const UTF8_STRING: u8 = 0x0C;
const PRINTABLE_STRING: u8 = 0x13;
const IA5_STRING: u8 = 0x16;
const UTC_TIME: u8 = 0x17;
const VERSION: u8 = 0xA0;
const EXTENSIONS: u8 = 0xA3;

const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1D, 0x25];
const SERVER_AUTH: &[u8] = &[0x2B, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH: &[u8] = &[0x2B, 6, 1, 5, 5, 7, 3, 2];

/// One value in DER.
#[derive(Clone, Copy)]
struct Item<'a> {
    tag: u8,
    content: &'a [u8],
    /// The content with tag and length.
    whole: &'a [u8],
}

impl<'a> Item<'a> {
    /// The value with which `bytes` begin.
    fn first_of(bytes: &'a [u8]) -> Option<Self> {
        let (&[tag, first], rest) = bytes.split_first_chunk()?;
        let (len, rest) = match first {
            0..=0x7F => (first.into(), rest),
            0x81..=0x83 => {
                let (digits, rest) = rest.split_at_checked((first & 0x7F).into())?;
                (digits.iter().fold(0, |len, digit| len << 8 | usize::from(*digit)), rest)
            }
            _ => return None,
        };
        let content = rest.get(..len)?;
        Some(Self { tag, content, whole: &bytes[..bytes.len() - rest.len() + len] })
    }

    /// The values within this one.
    fn items(self) -> impl Iterator<Item = Self> {
        let mut rest = self.content;
        std::iter::from_fn(move || {
            let item = Self::first_of(rest)?;
            rest = &rest[item.whole.len()..];
            Some(item)
        })
    }

    /// The value of a pair whose first part is the object id `id`.
    fn value_for(self, id: &[u8]) -> Option<Self> {
        let mut parts = self.items().filter(|part| part.tag != BOOLEAN);
        parts.next().filter(|first| first.tag == OBJECT_ID && first.content == id)?;
        parts.next()
    }
}

/// A time in UTC: year, month, day, hour, minute and second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Date([u64; 6]);

impl Date {
    fn parse(item: Item<'_>) -> Option<Self> {
        let digits = str::from_utf8(item.content).ok()?.strip_suffix('Z')?;
        let (year, rest) = digits.split_at_checked(if item.tag == UTC_TIME { 2 } else { 4 })?;
        let year = match year.parse().ok()? {
            short @ 0..50 => 2000 + short,
            short @ 50..100 => 1900 + short,
            year => year,
        };
        let part = |nth: usize| rest.get(2 * nth..2 * nth + 2)?.parse().ok();
        Some(Self([year, part(0)?, part(1)?, part(2)?, part(3)?, part(4)?]))
    }

    /// This time; one before 1970 counts as 1970.
    pub(super) fn time(self) -> SystemTime {
        const DAYS_BEFORE_1970: u64 = 719_469;

        // In a year that begins in March, the leap day is the last one.
        let [year, month, day, hour, minute, second] = self.0;
        let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
        let leap_days = year / 4 - year / 100 + year / 400;
        let days = 365 * year + leap_days + (153 * month + 2) / 5 + day;
        let hours = 24 * days.saturating_sub(DAYS_BEFORE_1970) + hour;
        SystemTime::UNIX_EPOCH + Duration::from_secs(3600 * hours + 60 * minute + second)
    }
}

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [year, month, day, hour, minute, second] = self.0;
        write!(f, "{year}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02} UTC")
    }
}

/// A certificate's fields.
pub(super) struct Certificate<'a> {
    /// Whether it is of version 1, which rustls accepts only for an authority.
    pub(super) is_version_1: bool,
    /// The name of the authority that has signed it, in DER.
    pub(super) issuer: &'a [u8],
    pub(super) not_before: Date,
    pub(super) not_after: Date,
    subject: Item<'a>,
    /// The list of its purposes, if it is restricted to some.
    purposes: Option<Item<'a>>,
}

impl<'a> Certificate<'a> {
    pub(super) fn parse(der: &'a [u8]) -> Option<Self> {
        let mut fields = Item::first_of(der)?.items().next()?.items().peekable();
        let is_version_1 = fields.next_if(|field| field.tag == VERSION).is_none();

        // The serial number and the signature's algorithm come first.
        let issuer = fields.nth(2)?.whole;
        let mut validity = fields.next()?.items();
        let not_before = Date::parse(validity.next()?)?;
        let not_after = Date::parse(validity.next()?)?;
        let subject = fields.next()?;

        let lists = fields.filter(|field| field.tag == EXTENSIONS).flat_map(Item::items);
        let usage = lists.flat_map(Item::items).find_map(|it| it.value_for(EXTENDED_KEY_USAGE));
        let purposes = usage.and_then(|wrapped| wrapped.items().next());
        Some(Self { is_version_1, issuer, not_before, not_after, subject, purposes })
    }

    /// The subject's common name. Returns `None` if there are several, since a name decides rights.
    pub(super) fn common_name(&self) -> Option<&'a str> {
        let attributes = self.subject.items().flat_map(Item::items);
        let mut names = attributes.filter_map(|attribute| attribute.value_for(COMMON_NAME));
        let name = names.next().filter(|_| names.next().is_none())?;
        let is_text = matches!(name.tag, UTF8_STRING | PRINTABLE_STRING | IA5_STRING);
        str::from_utf8(name.content).ok().filter(|_| is_text)
    }

    pub(super) fn is_for_servers(&self) -> bool {
        self.has_purpose(SERVER_AUTH)
    }

    pub(super) fn is_for_clients(&self) -> bool {
        self.has_purpose(CLIENT_AUTH)
    }

    fn has_purpose(&self, id: &[u8]) -> bool {
        self.purposes.is_none_or(|list| list.items().any(|purpose| purpose.content == id))
    }
}
