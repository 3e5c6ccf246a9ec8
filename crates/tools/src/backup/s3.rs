//! A bucket of S3, or of a server that speaks its protocol.
//!
//! `object_store` signs, retries and fetches the keys of roles. It is told exactly one source of keys, so nothing asks
//! a metadata service unless the operator has said so.

mod builder;
mod http;

use anyhow::{Context, Result, anyhow, ensure};
use chrono::DateTime;
use config::s3::Access;
use http::Connector;
use object_store::aws::AmazonS3;
use object_store::client::{HttpRequestBody, HttpService};
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use object_store::signer::{Method, SignedUrlOptions, Signer};
use object_store::{BackoffConfig, GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, RetryConfig};
use serde::Deserialize;
use std::io::{self, Cursor, Read, Write};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::runtime::Runtime;

/// The size of the first parts. An upload has at most 10,000, so it doubles after every 1,000.
pub(super) const PART_BYTES: usize = 8 * 1024 * 1024;
const PARTS_PER_SIZE: usize = 1_000;
/// A request is repeated for 45 s, because the node that sends a backup waits for a minute.
const PATIENT: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(200),
        max_backoff: Duration::from_secs(3),
        base: 3.0,
    },
    max_retries: 250,
    retry_timeout: Duration::from_secs(45),
};
/// Clearing away the parts of an upload must not delay the report of its failure.
const BRIEF: RetryConfig = RetryConfig { max_retries: 3, ..PATIENT };
/// How long a signed URL is valid. S3 allows clocks to differ by as much.
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(15 * 60);

pub(super) struct Bucket {
    store: AmazonS3,
    /// Aborts uploads. It sends no headers for encryption, and goes on after a signal.
    cleaner: AmazonS3,
    connector: Connector,
    runtime: Runtime,
}

/// An upload that was neither completed nor aborted. S3 charges for its parts.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct OpenUpload {
    pub(super) key: String,
    upload_id: String,
    initiated: Option<String>,
}

impl OpenUpload {
    /// When it began, in Unix seconds, if the server says so.
    pub(super) fn began_at(&self) -> Option<u64> {
        DateTime::parse_from_rfc3339(self.initiated.as_ref()?).ok()?.timestamp().try_into().ok()
    }
}

impl Bucket {
    /// Sends no request yet. Once `stop` is set, requests fail instead of being repeated.
    pub(super) fn open(name: &str, access: &Access, stop: Arc<AtomicBool>) -> Result<Bucket> {
        let connector = Connector::new(&access.credentials);
        let common = builder::of(name, access, |name| std::env::var(name).ok())?;
        let mut main = common.clone().with_retry(PATIENT).with_http_connector(connector.until(stop));
        if !access.kms_key_id.is_empty() {
            main = main.with_sse_kms_encryption(&access.kms_key_id);
        }
        let store = main.build()?;
        let cleaner = common.with_credentials(Arc::clone(store.credentials())).with_retry(BRIEF);
        Ok(Bucket {
            store,
            cleaner: cleaner.with_http_connector(connector.clone()).build()?,
            connector,
            runtime: tokio::runtime::Builder::new_current_thread().enable_time().build()?,
        })
    }

    /// The object appears only if `write` succeeds.
    pub(super) fn put<T>(&self, key: &str, write: impl FnOnce(&mut dyn Write) -> Result<T>) -> Result<T> {
        let path = Path::parse(key)?;
        let id = self.run(self.store.create_multipart(&path))?;
        let mut upload = Upload { bucket: self, path: &path, id: &id, parts: Vec::new(), buffer: Vec::new() };
        let written = write(&mut upload).and_then(|written| {
            upload.send_part()?;
            self.run(self.store.complete_multipart(&path, &id, upload.parts)).map(|_| written)
        });
        match written {
            Err(error) if let Err(other) = self.run(self.cleaner.abort_multipart(&path, &id)) => {
                Err(error).context(format!("its parts stay ({other})"))
            }
            written => written,
        }
    }

    /// The object as it is now, to be fetched in ranges of this size.
    pub(super) fn get(self: &Rc<Bucket>, key: &str, range_bytes: usize) -> Result<Object> {
        let meta = self.run(self.store.head(&Path::parse(key)?))?;
        Ok(Object { bucket: Rc::clone(self), meta, range_bytes, fetched: 0, range: Cursor::default() })
    }

    pub(super) fn list(&self, prefix: &str) -> Result<Vec<String>> {
        let found = self.run(self.store.list_with_delimiter(Some(&Path::parse(prefix)?)))?;
        Ok(found.objects.iter().filter_map(|it| it.location.filename().map(str::to_owned)).collect())
    }

    pub(super) fn delete(&self, key: &str) -> Result<()> {
        self.run(self.store.delete(&Path::parse(key)?))
    }

    /// The first thousand open uploads whose keys begin like this. `object_store` lacks this request, but signs it.
    pub(super) fn open_uploads(&self, prefix: &str) -> Result<Vec<OpenUpload>> {
        #[derive(Deserialize)]
        struct Listing {
            #[serde(default, rename = "Upload")]
            uploads: Vec<OpenUpload>,
        }
        let options = SignedUrlOptions::new().with_query([("uploads", ""), ("prefix", prefix)]);
        let url = self.run(self.store.signed_url_opts(
            Method::GET,
            &Path::default(),
            SIGNATURE_LIFETIME,
            &options,
        ))?;
        let request = ureq::http::Request::get(url.as_str()).body(HttpRequestBody::empty())?;
        let (head, body) = self.run(self.connector.call(request))?.into_parts();
        let body = self.run(body.bytes())?;
        ensure!(
            head.status.is_success(),
            "{}: {}",
            head.status,
            self.connector.redact(&String::from_utf8_lossy(&body))
        );
        let listing = quick_xml::de::from_reader::<_, Listing>(&body[..]);
        Ok(listing.map_err(|error| anyhow!(self.connector.redact(&error.to_string())))?.uploads)
    }

    pub(super) fn abort(&self, upload: &OpenUpload) -> Result<()> {
        self.run(self.cleaner.abort_multipart(&Path::parse(&upload.key)?, &upload.upload_id))
    }

    /// Every error of the server passes through here, and loses the secrets that it echoes.
    fn run<T, E: std::error::Error>(&self, request: impl Future<Output = Result<T, E>>) -> Result<T> {
        // The text of these errors includes their causes.
        self.runtime.block_on(request).map_err(|error| anyhow!(self.connector.redact(&error.to_string())))
    }
}

/// Reads one version of an object. A read fails if the object has been replaced.
pub(super) struct Object {
    bucket: Rc<Bucket>,
    meta: ObjectMeta,
    range_bytes: usize,
    /// Where the next range begins.
    fetched: u64,
    range: Cursor<Vec<u8>>,
}

impl Object {
    /// The next read begins at the first byte. An object of one range is not fetched again.
    pub(super) fn rewind(&mut self) {
        if self.fetched > self.range.get_ref().len() as u64 {
            (self.fetched, self.range) = (0, Cursor::default());
        }
        self.range.set_position(0);
    }

    fn fetch_range(&mut self) -> Result<()> {
        let range = self.fetched..self.meta.size.min(self.fetched + self.range_bytes as u64);
        let options = GetOptions {
            range: Some(range.clone().into()),
            if_match: self.meta.e_tag.clone(),
            ..GetOptions::default()
        };
        let store = &self.bucket.store;
        let bytes =
            self.bucket.run(async { store.get_opts(&self.meta.location, options).await?.bytes().await })?;
        ensure!(
            bytes.len() as u64 == range.end - range.start,
            "the server sent only a part of bytes {range:?}"
        );
        (self.fetched, self.range) = (range.end, Cursor::new(bytes.into()));
        Ok(())
    }
}

impl Read for Object {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.range.position() == self.range.get_ref().len() as u64 && self.fetched < self.meta.size {
            self.fetch_range().map_err(io::Error::other)?;
        }
        self.range.read(out)
    }
}

struct Upload<'a> {
    bucket: &'a Bucket,
    path: &'a Path,
    id: &'a String,
    parts: Vec<object_store::multipart::PartId>,
    buffer: Vec<u8>,
}

impl Upload<'_> {
    fn send_part(&mut self) -> Result<()> {
        let (number, bytes) = (self.parts.len(), std::mem::take(&mut self.buffer).into());
        self.parts.push(self.bucket.run(self.bucket.store.put_part(self.path, self.id, number, bytes))?);
        Ok(())
    }
}

impl Write for Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let size = |count| PART_BYTES << (count / PARTS_PER_SIZE);
        if self.buffer.len() == size(self.parts.len()) {
            self.send_part().map_err(io::Error::other)?;
        }
        let room = size(self.parts.len()) - self.buffer.len();
        self.buffer.reserve_exact(room);
        self.buffer.write(&bytes[..bytes.len().min(room)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
