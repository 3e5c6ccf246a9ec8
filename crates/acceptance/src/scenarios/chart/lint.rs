//! What can be checked without running the chart.

use super::manifests::{CHART, HELM, Manifests};
use crate::programs::{installed, output, passes, texts};
use harness::Result;
use harness::context::Context;
use harness::report::Report;
use serde_json::{Value, json};

/// The oldest that the chart allows, and the newest with a schema.
const KUBERNETES_VERSIONS: [&str; 2] = ["1.27", "1.37"];

pub(super) fn run(context: &Context) -> Result<Report> {
    let mut report = Report::default();
    let tls = json!({"tls": {"existingSecret": "mine"}, "serviceAccountName": "mine"});
    for (name, values) in [("defaults", json!({})), ("TLS", tls), ("all options", all_options())] {
        let lint = ["lint", "--strict", CHART, "--values", "-"];
        let linted = output(installed(context, HELM).args(lint), &values.to_string());
        passes(&mut report, &format!("helm lint, {name}"), linted);
        let valid = validate(context, &Manifests::render(context, &values)?.yaml);
        passes(&mut report, &format!("Kubernetes schemas, {name}"), valid);
    }
    let manifests = Manifests::render(context, &all_options())?;
    let misspelt = validate(context, &manifests.yaml.replace("readinessProbe", "readyProbe"));
    let is_found = misspelt.is_err_and(|error| error.to_string().contains("readyProbe"));
    report.require("the schemas refuse a misspelt field", is_found, is_found);
    let flags = texts(&manifests.container()["args"])?;
    let wanted = ["--maxclients=1000000", "--tls-cluster=yes", "--user=a on ~$$(X)", "--user=b off"];
    let absent = wanted.iter().filter(|wanted| !flags.iter().any(|flag| flag == *wanted));
    report.exactly("values that are not their flags", absent.count() as u64, 0);
    for (cause, values) in [
        ("replicas", json!({"replicas": 2})),
        ("replicaCount", json!({"replicaCount": 5})),
        ("memory", json!({"resources": {"limits": {"memory": null}}})),
        ("config.tls-port", json!({"tls": {"existingSecret": "mine"}, "config": {"tls-port": 1}})),
        ("config.http-plaintext", json!({"config": {"http-plaintext": false}})),
        ("tls.authClients", json!({"tls": {"authClients": true}})),
        ("config.join", json!({"config": {"join": "other:7946"}})),
        ("config.requirepass", json!({"config": {"requirepass": "x"}})),
    ] {
        let is_named =
            Manifests::render(context, &values).is_err_and(|error| error.to_string().contains(cause));
        report.require(&format!("a bad {cause} is refused by name"), is_named, is_named);
    }
    Ok(report)
}

fn validate(context: &Context, yaml: &str) -> Result<String> {
    let file = tempfile::Builder::new().suffix(".yaml").tempfile()?;
    std::fs::write(&file, yaml)?;
    let versions = KUBERNETES_VERSIONS.iter().flat_map(|version| ["-k", version]);
    output(
        installed(context, "venv/bin/kubernetes-validate").arg("--strict").args(versions).arg(file.path()),
        "",
    )
}

fn all_options() -> Value {
    json!({
        "replicas": 5,
        "scaleDownTo": 3,
        "imagePullSecrets": [{"name": "registry"}],
        "auth": {"existingSecret": "mine", "existingSecretHasAlso": true},
        "config": {
            "maxclients": 1_000_000, "tls-cluster": true, "tls-port": 6380, "user": ["a on ~$(X)", "b off"],
        },
        "persistence": {"enabled": false},
        "zones": {"from": "zone", "whenUnsatisfiable": "DoNotSchedule"},
        "service": {"type": "LoadBalancer", "annotations": {"a": "b"}},
        "serviceMonitor": {"enabled": true, "labels": {"a": "b"}},
        "podAnnotations": {"a": "b"},
        "podLabels": {"a": "b"},
        "nodeSelector": {"a": "b"},
        "affinity": {"podAntiAffinity": {}},
        "tolerations": [{"operator": "Exists"}],
        "priorityClassName": "high",
        "extraEnv": [{"name": "TZ", "value": "UTC"}],
        "extraVolumes": [{"name": "tls", "secret": {"secretName": "tls"}}],
        "extraVolumeMounts": [{"name": "tls", "mountPath": "/tls"}],
    })
}
