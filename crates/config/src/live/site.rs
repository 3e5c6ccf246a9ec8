//! The directives of followers, of a standby and of scheduled backups.

use super::Directives;
use crate::table::index_of;
use crate::value::Secret;
use std::path::PathBuf;

impl Directives {
    fn text(&self, index: usize) -> String {
        self.read().value(index).to_string()
    }

    fn file(&self, index: usize) -> Option<PathBuf> {
        Some(self.text(index)).filter(|it| !it.is_empty()).map(PathBuf::from)
    }

    /// The host and port to follow; empty for none.
    pub fn replicaof(&self) -> String {
        self.text(const { index_of("replicaof") })
    }

    /// The user at the source.
    pub fn masteruser(&self) -> Secret {
        self.read().secret(const { index_of("masteruser") }).clone()
    }

    /// Its password.
    pub fn masterauth(&self) -> Secret {
        self.read().secret(const { index_of("masterauth") }).clone()
    }

    /// Whether a follower replaces its keys when its source has lost them.
    pub fn follows_source_loss(&self) -> bool {
        self.text(const { index_of("on-source-loss") }) == "follow"
    }

    /// Whether the source is reached over TLS.
    pub fn tls_replication(&self) -> bool {
        self.number(const { index_of("tls-replication") }) != 0
    }

    /// What verifies the source's certificate.
    pub fn tls_ca_cert_file(&self) -> Option<PathBuf> {
        self.file(const { index_of("tls-ca-cert-file") })
    }

    /// The certificate that the source is shown.
    pub fn tls_cert_file(&self) -> Option<PathBuf> {
        self.file(const { index_of("tls-cert-file") })
    }

    /// Its key.
    pub fn tls_key_file(&self) -> Option<PathBuf> {
        self.file(const { index_of("tls-key-file") })
    }

    /// Whether Redis replicas have the JSON module.
    pub fn repl_redis_json(&self) -> bool {
        self.number(const { index_of("repl-redis-json") }) != 0
    }

    /// See [`crate::schedule`]; empty for none.
    pub fn backup_schedule(&self) -> String {
        self.text(const { index_of("backup-schedule") })
    }

    /// A directory, or a URL of S3.
    pub fn backup_location(&self) -> String {
        self.text(const { index_of("backup-location") })
    }

    /// How the bucket of scheduled backups is reached.
    pub fn backup_s3(&self) -> crate::s3::Access {
        crate::s3::Access::of(&self.read())
    }
}
