//! The size of a StatefulSet, asked of the API server from within one of its pods.
//!
//! Nothing else tells a stopping pod in time whether it will be replaced: mounted files follow minutes later.

use anyhow::{Context, Result, anyhow, ensure};
use config::Kind;
use net::admin_client::AdminClient;
use net::tls::Trust;
use serde_json::Value;
use std::path::Path;
use std::time::Duration;

/// Where the kubelet mounts the credentials of the pod.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(5);

/// How many pods the StatefulSet `name` in this pod's namespace is to have.
pub(super) fn replicas(name: &str) -> Result<u64> {
    ask(name).map_err(|error| {
        anyhow!("cannot read the replicas of StatefulSet {name}, so the node stays a member: {error}")
    })
}

fn ask(name: &str) -> Result<u64> {
    ensure!(!name.is_empty() && Kind::Name.parse(name, None).is_ok(), "that is not a name");
    let variable = |name| std::env::var(name).map_err(|error| anyhow!("{name}: {error}"));
    let (host, port) = (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
    let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let account = Path::new(ACCOUNT);
    let read = |file| {
        std::fs::read_to_string(account.join(file)).map_err(|error| anyhow!("{ACCOUNT}/{file}: {error}"))
    };
    let (token, namespace) = (read("token")?, read("namespace")?);
    let trust = Trust { authorities: Some(account.join("ca.crt")), identity: None };
    let client = AdminClient::over_tls(&address, TIMEOUT, &trust, None)?.with_password(token.trim());
    let answer =
        client.get(&format!("/apis/apps/v1/namespaces/{}/statefulsets/{name}/scale", namespace.trim()))?;
    ensure!(answer.is_success(), "{}", answer.complaint());
    let scale = answer.json();
    ensure!(scale["kind"] == "Scale", "the answer is not a Scale");
    // Kubernetes leaves out a 0.
    scale["spec"].get("replicas").map_or(Some(0), Value::as_u64).context("spec.replicas is not a number")
}
