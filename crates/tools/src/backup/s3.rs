//! A bucket of S3, or of a server that speaks its protocol. Keys are always given: nothing looks for them elsewhere.

use anyhow::{Context, Result, ensure};
use http_body_util::BodyExt;
use net::tls::Trust;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::path::Path;
use object_store::{ClientOptions, MultipartUpload, ObjectStore, ObjectStoreExt, RetryConfig};
use std::io::{self, Write};
use std::time::Duration;
use tokio::runtime::Runtime;

/// The size of the first parts. An upload has at most 10,000, so it doubles after every 1,000.
const PART_BYTES: usize = 8 * 1024 * 1024;
const PARTS_PER_SIZE: usize = 1_000;
/// For one request. The node that sends a backup waits for a minute.
const TIMEOUT: Duration = Duration::from_secs(40);
const RETRIES_MAX: usize = 3;

/// How a bucket is reached.
pub(super) struct Access {
    /// Empty for AWS.
    pub(super) endpoint: String,
    pub(super) region: String,
    pub(super) access_key: String,
    pub(super) secret_key: String,
}

pub(super) struct Bucket {
    store: AmazonS3,
    runtime: Runtime,
}

impl Bucket {
    pub(super) fn open(name: &str, access: &Access) -> Result<Bucket> {
        let is_name = |text: &str| {
            !text.is_empty() && text.bytes().all(|it| it.is_ascii_alphanumeric() || b".-_".contains(&it))
        };
        ensure!(is_name(name), "{name:?} is no name of a bucket");
        ensure!(is_name(&access.region), "{:?} is no region", access.region);
        ensure!(
            [&access.access_key, &access.secret_key]
                .iter()
                .all(|it| !it.is_empty() && it.bytes().all(|it| it.is_ascii_graphic())),
            "S3 needs an access key and a secret key, without spaces"
        );
        let is_plain = access.endpoint.starts_with("http://");
        let agent = net::admin_client::agent(TIMEOUT, (!is_plain).then(Trust::default).as_ref())?;
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(name)
            .with_region(&access.region)
            .with_access_key_id(&access.access_key)
            .with_secret_access_key(&access.secret_key)
            .with_retry(RetryConfig { max_retries: RETRIES_MAX, ..RetryConfig::default() })
            .with_http_connector(Connector(agent));
        if !access.endpoint.is_empty() {
            let is_url = url::Url::parse(&access.endpoint).is_ok()
                && access.endpoint.parse::<ureq::http::Uri>().is_ok();
            ensure!(
                is_url && (is_plain || access.endpoint.starts_with("https://")),
                "the endpoint {:?} is no http:// or https:// URL",
                access.endpoint
            );
            builder = builder.with_endpoint(&access.endpoint);
        }
        Ok(Bucket {
            store: builder.build()?,
            runtime: tokio::runtime::Builder::new_current_thread().enable_time().build()?,
        })
    }

    /// The object appears only if `write` succeeds.
    pub(super) fn put<T>(&self, key: &str, write: impl FnOnce(&mut dyn Write) -> Result<T>) -> Result<T> {
        let parts = self.run(self.store.put_multipart(&Path::parse(key)?))?;
        let mut upload = Upload { bucket: self, parts, count: 0, buffer: Vec::new() };
        let written = write(&mut upload).and_then(|written| {
            upload.send_part()?;
            self.run(upload.parts.complete()).map(|_| written)
        });
        match written {
            Err(error) if let Err(other) = self.run(upload.parts.abort()) => {
                Err(error).context(format!("its parts stay ({other})"))
            }
            written => written,
        }
    }

    pub(super) fn get(&self, key: &str, out: &mut impl Write) -> Result<()> {
        let path = Path::parse(key)?;
        let size = self.run(self.store.head(&path))?.size;
        for start in (0..size).step_by(PART_BYTES) {
            out.write_all(
                &self.run(self.store.get_range(&path, start..size.min(start + PART_BYTES as u64)))?,
            )?;
        }
        Ok(())
    }

    pub(super) fn list(&self, prefix: &str) -> Result<Vec<String>> {
        let found = self.run(self.store.list_with_delimiter(Some(&Path::parse(prefix)?)))?;
        Ok(found.objects.iter().filter_map(|it| it.location.filename().map(str::to_owned)).collect())
    }

    pub(super) fn delete(&self, key: &str) -> Result<()> {
        self.run(self.store.delete(&Path::parse(key)?))
    }

    /// The text of an error includes its causes.
    fn run<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> Result<T> {
        self.runtime.block_on(request).map_err(anyhow::Error::msg)
    }
}

struct Upload<'a> {
    bucket: &'a Bucket,
    parts: Box<dyn MultipartUpload>,
    count: usize,
    buffer: Vec<u8>,
}

impl Upload<'_> {
    fn send_part(&mut self) -> Result<()> {
        self.count += 1;
        self.bucket.run(self.parts.put_part(std::mem::take(&mut self.buffer).into()))
    }
}

impl Write for Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let size = |count| PART_BYTES << (count / PARTS_PER_SIZE);
        if self.buffer.len() == size(self.count) {
            self.send_part().map_err(io::Error::other)?;
        }
        let room = size(self.count) - self.buffer.len();
        self.buffer.reserve_exact(room);
        self.buffer.write(&bytes[..bytes.len().min(room)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The HTTP client that the program has anyway. It blocks, and one request runs at a time.
#[derive(Clone, Debug)]
struct Connector(ureq::Agent);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Connector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        use ureq::http::{Method, Request};
        let failed = |error| HttpError::new(HttpErrorKind::Interrupted, error);
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let response = match head.method {
            Method::PUT | Method::POST => self.0.run(Request::from_parts(head, &body[..])),
            _ => self.0.run(Request::from_parts(head, ())),
        };
        let (head, mut body) = response.map_err(failed)?.into_parts();
        let body = body.with_config().limit(2 * PART_BYTES as u64).read_to_vec().map_err(failed)?;
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}
