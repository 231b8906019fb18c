//! The objects below one prefix of a bucket.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use md5::{Digest as _, Md5};
use rusty_s3::S3Action as _;
use rusty_s3::actions::{ListObjectsV2, ListObjectsV2Response, ObjectIdentifier};

use crate::client::{Body, Client};
use crate::error::Error;
use crate::options::Options;

const SCHEME: &str = "s3://";

/// How long a request is retried by default.
const PATIENCE: Duration = Duration::from_secs(90);

/// The maximum number of objects that S3 deletes in one request.
const DELETIONS_MAX: usize = 1000;

/// A folder of a bucket: the objects whose names begin with one prefix. Clones share their connections.
#[derive(Clone)]
pub struct Bucket {
    client: Arc<Client>,
    /// Either empty, or ends with a slash.
    prefix: String,
    patience: Duration,
}

/// An object, as a listing shows it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Object {
    /// Its name within the folder.
    pub name: String,
    /// Its length.
    pub bytes: u64,
    /// The `ETag`, which changes with its content.
    pub tag: String,
    /// The Unix time at which it was written, by the server's clock.
    pub written_at: Option<i64>,
}

impl Bucket {
    /// Whether `path` is meant as `s3://BUCKET/PREFIX`.
    pub fn is_address(path: &Path) -> bool {
        let begin = path.as_os_str().as_encoded_bytes().get(..SCHEME.len());
        begin.is_some_and(|begin| begin.eq_ignore_ascii_case(SCHEME.as_bytes()))
    }

    /// The folder at `address`, which is `s3://BUCKET/PREFIX`. Sends no request.
    pub fn open(address: &Path, options: &Options) -> Result<Self, Error> {
        let rest = address.to_str().filter(|_| Self::is_address(address));
        let mut parts = rest.map_or("", |it| &it[SCHEME.len()..]).split('/');
        let name = parts.next().unwrap_or_default();
        let folders: Vec<_> = parts.filter(|part| !part.is_empty()).collect();

        let is_name = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
        if name.is_empty()
            || !name.chars().all(is_name)
            || folders.iter().any(|it| [".", ".."].contains(it))
        {
            // The address is not shown, since it may have keys in it.
            return Err(Error::Setting(
                "a bucket is named as s3://BUCKET/PREFIX, without a host or keys; the server goes into --s3-endpoint"
                    .to_owned(),
            ));
        }
        let client = Arc::new(Client::new(name, options)?);
        let top = Self { client, prefix: String::new(), patience: PATIENCE };
        Ok(folders.into_iter().fold(top, |outer, folder| outer.folder(folder)))
    }

    /// The folder `name` within this one.
    #[must_use]
    pub fn folder(&self, name: &str) -> Self {
        Self { prefix: format!("{}{name}/", self.prefix), ..self.clone() }
    }

    /// Returns the parent folder, and this folder's name within it.
    pub fn parent(&self) -> Option<(Self, &str)> {
        let path = self.prefix.strip_suffix('/')?;
        let (prefix, name) = path.split_at(path.rfind('/').map_or(0, |slash| slash + 1));
        Some((Self { prefix: prefix.to_owned(), ..self.clone() }, name))
    }

    /// Returns the same folder with a different retry period. Requests are retried for `patience` while the server is
    /// down or throttles them.
    #[must_use]
    pub fn with_patience(&self, patience: Duration) -> Self {
        Self { patience, ..self.clone() }
    }

    /// The address of the object `name`, for use in messages.
    pub fn address_of(&self, name: &str) -> String {
        format!("{self}/{name}")
    }

    /// Writes an object, and returns its [tag](Object::tag). The write is atomic: a reader never sees part of the
    /// object.
    pub fn put(&self, name: &str, bytes: &[u8]) -> Result<String, Error> {
        let key = format!("{}{name}", self.prefix);
        let md5 = &base64::engine::general_purpose::STANDARD.encode(Md5::digest(bytes));
        let doing = ("write", &*self.address_of(name));
        let answer =
            self.client.send(doing, self.patience, Some(Body { bytes, md5 }), |signature| {
                let mut action = self.client.signer.put_object(Some(signature.keys), &key);
                action.headers_mut().insert("content-md5", md5);
                signature.on(&action)
            })?;
        Ok(tag_of(answer.headers.get("etag").and_then(|tag| tag.to_str().ok())))
    }

    /// Reads a whole object.
    pub fn get(&self, name: &str) -> Result<Vec<u8>, Error> {
        let key = format!("{}{name}", self.prefix);
        let doing = ("read", &*self.address_of(name));
        let answer = self.client.send(doing, self.patience, None, |signature| {
            signature.on(&self.client.signer.get_object(Some(signature.keys), &key))
        })?;
        Ok(answer.body)
    }

    /// Deletes objects. It is no error if one is missing.
    pub fn delete(&self, names: &[String]) -> Result<(), Error> {
        for names in names.chunks(DELETIONS_MAX) {
            let key = |name| ObjectIdentifier::new(format!("{}{name}", self.prefix));
            let keys: Vec<_> = names.iter().map(key).collect();
            let mut unsigned = self.client.signer.delete_objects(None, keys.iter());
            unsigned.set_quiet(true);
            let (xml, md5) = &unsigned.body_with_md5();

            let doing = ("delete in", &*self.to_string());
            let body = Some(Body { bytes: xml.as_bytes(), md5 });
            let deleted = self.client.send(doing, self.patience, body, |signature| {
                let mut action =
                    self.client.signer.delete_objects(Some(signature.keys), keys.iter());
                action.headers_mut().insert("content-md5", md5);
                signature.on(&action)
            });
            match deleted {
                Ok(_) | Err(Error::Missing(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Lists the objects whose names sort after the string `after`, in name order.
    pub fn list(&self, after: &str) -> Listing {
        Listing { folder: self.clone(), after: after.to_owned(), token: None, has_ended: false }
    }

    /// All objects in this folder and below it.
    pub fn objects(&self) -> Result<Vec<Object>, Error> {
        Ok(self.list("").collect::<Result<Vec<_>, _>>()?.concat())
    }

    /// The names of the folders in this one.
    pub fn folders(&self) -> Result<Vec<String>, Error> {
        let mut names = Vec::new();
        let mut token = None;
        loop {
            let page = self.page(("delimiter", "/"), token.as_deref())?;
            let inner = page.common_prefixes.iter().map(|it| it.prefix.trim_end_matches('/'));
            names.extend(inner.filter_map(|it| it.strip_prefix(&self.prefix)).map(str::to_owned));
            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(names);
            }
        }
    }

    fn page(
        &self,
        (name, value): (&str, &str),
        token: Option<&str>,
    ) -> Result<ListObjectsV2Response, Error> {
        let address = self.to_string();
        let answer = self.client.send(("list", &address), self.patience, None, |signature| {
            let mut action = self.client.signer.list_objects_v2(Some(signature.keys));
            let query = [
                ("prefix", &*self.prefix),
                (name, value),
                ("continuation-token", token.unwrap_or("")),
            ];
            for (name, value) in query.into_iter().filter(|(_, value)| !value.is_empty()) {
                action.query_mut().insert(name, value);
            }
            signature.on(&action)
        })?;
        let page = str::from_utf8(&answer.body).ok().map(ListObjectsV2::parse_response);
        page.and_then(Result::ok).ok_or_else(|| {
            Error::Failed(format!(
                "cannot list {address}: the answer is no listing of S3; check --s3-endpoint"
            ))
        })
    }
}

fn tag_of(etag: Option<&str>) -> String {
    etag.unwrap_or_default().trim_matches('"').to_owned()
}

/// The pages of a listing. A page has up to 1,000 objects, and may be empty before the end.
pub struct Listing {
    folder: Bucket,
    after: String,
    token: Option<String>,
    has_ended: bool,
}

impl Iterator for Listing {
    type Item = Result<Vec<Object>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if std::mem::replace(&mut self.has_ended, true) {
            return None;
        }
        let prefix = &self.folder.prefix;
        let begins_later = self.token.is_none() && !self.after.is_empty();
        let after = if begins_later { format!("{prefix}{}", self.after) } else { String::new() };
        let page = match self.folder.page(("start-after", &after), self.token.as_deref()) {
            Ok(page) => page,
            Err(error) => return Some(Err(error)),
        };

        self.token = page.next_continuation_token;
        self.has_ended = self.token.is_none();
        let objects = page.contents.into_iter().filter_map(|listed| {
            let time = listed.last_modified.and_then(|it| it.parse::<jiff::Timestamp>().ok());
            Some(Object {
                name: listed.key.strip_prefix(prefix)?.to_owned(),
                bytes: listed.size.unwrap_or(0),
                tag: tag_of(listed.etag.as_deref()),
                written_at: time.map(jiff::Timestamp::as_second),
            })
        });
        Some(Ok(objects.collect()))
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = format!("{}/{}", self.client.signer.name(), self.prefix);
        write!(f, "{SCHEME}{}", path.trim_end_matches('/'))
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
