//! The objects below one prefix of a bucket.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::client::{Client, Request};
use crate::endpoint::Scheme;
use crate::environment::Environment;
use crate::error::{Error, Failure};
use crate::options::Options;
use crate::xml::{self, Object, Page};

/// How long a request is retried by default.
const PATIENCE: Duration = Duration::from_secs(90);

/// The maximum number of objects that S3 deletes in one request.
const DELETIONS_MAX: usize = 1000;

/// A folder of a bucket: the objects whose names begin with one prefix. Clones share their connections.
#[derive(Clone)]
pub struct Bucket {
    client: Arc<Client>,
    scheme: Scheme,
    /// Either empty, or ends with a slash.
    prefix: String,
    patience: Duration,
}

impl Bucket {
    /// Whether `path` is meant as `s3://BUCKET/PREFIX` or `gs://BUCKET/PREFIX`.
    pub fn is_address(path: &Path) -> bool {
        Scheme::from_address(path.as_os_str().as_encoded_bytes()).is_some()
    }

    /// The folder at `address`, which is `s3://BUCKET/PREFIX` or `gs://BUCKET/PREFIX`. Sends no request.
    pub fn open(address: &Path, options: &Options) -> Result<Self, Error> {
        Self::open_in(address, options, Environment::from_process())
    }

    pub(crate) fn open_in(
        address: &Path,
        options: &Options,
        environment: Environment,
    ) -> Result<Self, Error> {
        // The address is not shown, since it may have keys in it.
        let malformed = || {
            Error::Setting(
                "a bucket is named as s3://BUCKET/PREFIX, without a host or keys; the server goes into --s3-endpoint"
                    .to_owned(),
            )
        };
        let address = address.to_str().ok_or_else(malformed)?;
        let scheme = Scheme::from_address(address.as_bytes()).ok_or_else(malformed)?;
        let mut parts = address[scheme.prefix().len()..].split('/');
        let name = parts.next().unwrap_or_default();
        let folders: Vec<_> = parts.filter(|part| !part.is_empty()).collect();

        let is_name = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
        let is_relative = |part: &&str| [".", ".."].contains(part);
        if name.is_empty() || !name.chars().all(is_name) || folders.iter().any(is_relative) {
            return Err(malformed());
        }
        let client = Arc::new(Client::new(scheme, name, options, environment)?);
        let top = Self { client, scheme, prefix: String::new(), patience: PATIENCE };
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
        let request = Request::Put { key: &self.key(name), bytes };
        let response = self.client.send(request, self.patience);
        let response = response.map_err(|it| it.into_error("write", &self.address_of(name)))?;
        Ok(xml::unquoted_tag(response.header("etag")))
    }

    /// Reads a whole object. This is the only operation that can return [`Error::Missing`].
    pub fn get(&self, name: &str) -> Result<Vec<u8>, Error> {
        let response = self.client.send(Request::Get { key: &self.key(name) }, self.patience);
        Ok(response.map_err(|it| it.into_error("read", &self.address_of(name)))?.body)
    }

    /// Deletes objects. It is no error if one is missing.
    pub fn delete(&self, names: &[String]) -> Result<(), Error> {
        let send = |request: Request<'_>| self.client.send(request, self.patience).map(drop);
        for names in names.chunks(DELETIONS_MAX) {
            let keys: Vec<_> = names.iter().map(|name| self.key(name)).collect();
            let deleted = match send(Request::DeleteMany { xml: &xml::deletion(&keys) }) {
                Err(Failure::Unsupported(_)) => {
                    keys.iter().try_for_each(|key| send(Request::Delete { key }))
                }
                result => result,
            };
            deleted.map_err(|failure| failure.into_error("delete in", &self.to_string()))?;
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
            names.extend(page.folders);
            token = page.next_token;
            if token.is_none() {
                return Ok(names);
            }
        }
    }

    /// Sends a listing request, and returns whether it fails for a reason that may pass, such as a network error or an
    /// overloaded server. A definite refusal, such as that of a wrong key, is not an outage.
    pub fn has_outage(&self) -> bool {
        let query = [("list-type", "2"), ("prefix", self.prefix.as_str()), ("max-keys", "1")];
        let response = self.client.send(Request::List { query: &query }, Duration::ZERO);
        matches!(response, Err(Failure::Transient(_)))
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    fn page(&self, parameter: (&str, &str), token: Option<&str>) -> Result<Page, Error> {
        let mut query = vec![
            ("list-type", "2"),
            ("encoding-type", "url"),
            ("prefix", self.prefix.as_str()),
            ("continuation-token", token.unwrap_or_default()),
            parameter,
        ];
        query.retain(|(_, value)| !value.is_empty());

        let response = self.client.send(Request::List { query: &query }, self.patience);
        let response = response.map_err(|it| it.into_error("list", &self.to_string()))?;
        Page::parse(&response.body, &self.prefix)
            .map_err(|why| Error::Failed(format!("cannot list {self}: {why}")))
    }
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

        self.token = page.next_token;
        self.has_ended = self.token.is_none();
        Some(Ok(page.objects))
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = format!("{}/{}", self.client.endpoint.bucket, self.prefix);
        write!(f, "{}{}", self.scheme.prefix(), path.trim_end_matches('/'))
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
