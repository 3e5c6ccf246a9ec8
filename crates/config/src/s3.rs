//! How a bucket of S3 is named and reached. Directives and the command line share these checks.

use crate::source::Settings;
use crate::table::index_of;
use crate::value::Secret;
use url::{Host, Url};

/// What a location in S3 begins with.
pub const SCHEME: &str = "s3://";
/// The values of `backup-s3-credentials`.
pub const CREDENTIALS: &[&str] = &["keys", "web-identity", "container", "instance"];

/// Where the keys that sign requests come from. No source falls back to another.
#[derive(Clone, Debug)]
pub enum Credentials {
    /// The operator gives them.
    Keys(Keys),
    /// STS gives them for a pod's token, as with IAM roles for service accounts.
    WebIdentity,
    /// The agent of ECS or of EKS Pod Identity gives them.
    Container,
    /// The metadata service of an EC2 instance gives them.
    Instance,
}

/// Keys that the operator gives.
#[derive(Clone, Debug, Default)]
pub struct Keys {
    /// The access key id.
    pub access: Secret,
    /// The secret access key.
    pub secret: Secret,
    /// Empty unless the keys are temporary.
    pub session_token: Secret,
}

impl Credentials {
    /// The source that one of [`CREDENTIALS`] names.
    pub fn named(word: &str, keys: Keys) -> Option<Credentials> {
        match word.to_ascii_lowercase().as_str() {
            "keys" => Some(Credentials::Keys(keys)),
            "web-identity" => Some(Credentials::WebIdentity),
            "container" => Some(Credentials::Container),
            "instance" => Some(Credentials::Instance),
            _ => None,
        }
    }
}

impl Keys {
    /// Whether both keys are there, and all parts can be sent in a header.
    pub fn are_usable(&self) -> bool {
        let parts = [&self.access, &self.secret, &self.session_token];
        !self.access.is_empty()
            && !self.secret.is_empty()
            && parts.iter().all(|it| it.expose().bytes().all(|byte| byte.is_ascii_graphic()))
    }
}

/// How a bucket is reached.
#[derive(Clone, Debug)]
pub struct Access {
    /// The URL of the server; empty for AWS.
    pub endpoint: String,
    /// The region of the bucket.
    pub region: String,
    /// What signs requests.
    pub credentials: Credentials,
    /// Whether the bucket is named in the host instead of the path.
    pub is_virtual_hosted: bool,
    /// The key for SSE-KMS; empty for the bucket's own encryption.
    pub kms_key_id: String,
    /// Whether each part of an upload carries its SHA-256 checksum.
    pub has_checksums: bool,
}

impl Access {
    pub(crate) fn of(settings: &Settings) -> Access {
        let text = |index| settings.value(index).to_string();
        let keys = Keys {
            access: settings.secret(const { index_of("backup-s3-access-key") }).clone(),
            secret: settings.secret(const { index_of("backup-s3-secret-key") }).clone(),
            session_token: settings.secret(const { index_of("backup-s3-session-token") }).clone(),
        };
        Access {
            endpoint: text(const { index_of("backup-s3-endpoint") }),
            region: text(const { index_of("backup-s3-region") }),
            credentials: Credentials::named(&text(const { index_of("backup-s3-credentials") }), keys)
                .expect("the table allows only these words"),
            is_virtual_hosted: text(const { index_of("backup-s3-virtual-hosted") }) == "yes",
            kms_key_id: text(const { index_of("backup-s3-kms-key-id") }),
            has_checksums: text(const { index_of("backup-s3-checksums") }) == "yes",
        }
    }

    /// The endpoint, or `None` for AWS. An error is the rest of a sentence whose subject is the endpoint.
    pub fn endpoint_url(&self) -> Result<Option<Url>, String> {
        let text = &self.endpoint;
        if text.is_empty() {
            return Ok(None);
        }
        refuse_password(text)?;
        let url = Url::parse(text)
            .ok()
            .filter(|url| ["http://", "https://"].iter().any(|it| text.starts_with(it)) && url.has_host())
            .filter(|url| url.query().is_none() && url.fragment().is_none() && !text.contains(' '))
            .ok_or_else(|| format!("expects http://HOST[:PORT] or https://HOST[:PORT], got {text:?}"))?;
        if self.is_virtual_hosted && !matches!(url.host(), Some(Host::Domain(_))) {
            return Err(format!("needs a host name for virtual-hosted buckets, got {text:?}"));
        }
        Ok(Some(url))
    }
}

/// The bucket and the key or prefix in `s3://BUCKET/KEY`. An error is the rest of a sentence whose subject is the URL.
pub fn split_url(url: &str) -> Result<(&str, &str), String> {
    let rest = url.strip_prefix(SCHEME).unwrap_or_default();
    let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
    if !is_name(bucket) {
        refuse_password(url)?;
        return Err(format!("expects the name of a bucket after {SCHEME}, got {url:?}"));
    }
    let key = key.trim_matches('/');
    if !key.is_empty() && key.split('/').any(|part| matches!(part, "" | "." | "..")) {
        return Err(format!("must not have //, . or .. in its path, got {url:?}"));
    }
    Ok((bucket, key))
}

/// Whether this can be the name of a bucket or a region.
pub fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|it| it.is_ascii_alphanumeric() || b".-_".contains(&it))
}

/// The error does not show the URL, which would put the password into the log.
fn refuse_password(url: &str) -> Result<(), String> {
    if url.contains('@') { Err("must not contain a user or a password".to_owned()) } else { Ok(()) }
}
