//! What `helm template` renders, read as Kubernetes reads it. Anything not understood here is an error.

use super::certificate::Certificate;
use crate::programs::{installed, items, output, pairs, text, texts};
use base64::prelude::{BASE64_STANDARD, Engine};
use harness::Result;
use harness::container::Spec;
use harness::context::Context;
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::time::Duration;

pub(super) const HELM: &str = "helm/bin/helm";
pub(super) const CHART: &str = "helm/hypercache";
pub(super) const NAMESPACE: &str = "shop";
const ZONES: usize = 3;
/// PyYAML comes with kubernetes-validate.
const YAML_TO_JSON: &str =
    "import json, sys, yaml; json.dump(list(yaml.safe_load_all(sys.stdin)), sys.stdout)";

/// The objects of one release.
pub(super) struct Manifests {
    pub(super) yaml: String,
    objects: Vec<Value>,
    pub(super) set: Value,
}

impl Manifests {
    pub(super) fn render(context: &Context, values: &Value) -> Result<Manifests> {
        let template = ["template", "cache", CHART, "--namespace", NAMESPACE, "--values", "-"];
        let yaml = output(installed(context, HELM).args(template), &values.to_string())?;
        let json = output(installed(context, "venv/bin/python").args(["-c", YAML_TO_JSON]), &yaml)?;
        let objects: Vec<Value> = serde_json::from_str(&json)?;
        let set =
            objects.iter().find(|object| object["kind"] == "StatefulSet").ok_or("no StatefulSet")?.clone();
        Ok(Manifests { yaml, objects, set })
    }

    /// Adds the Secret that the operator creates.
    pub(super) fn add_secret(&mut self, name: &str, certificate: &Certificate) -> Result<()> {
        let mut secret = json!({"kind": "Secret", "metadata": {"name": name}});
        for file in ["tls.crt", "tls.key", "ca.crt"] {
            secret["data"][file] = BASE64_STANDARD.encode(std::fs::read(certificate.path(file))?).into();
        }
        self.objects.push(secret);
        Ok(())
    }

    /// The ServiceMonitor's endpoint, and the container's port that it leads to.
    pub(super) fn monitored(&self) -> Result<(&Value, u16)> {
        let endpoint = &self.object("ServiceMonitor", &self.set["metadata"]["name"])?["spec"]["endpoints"][0];
        let service = self.object("Service", &self.set["spec"]["serviceName"])?;
        let port = items(&service["spec"]["ports"]).find(|port| port["name"] == endpoint["port"]);
        Ok((endpoint, self.port(text(&port.ok_or("the service lacks the monitored port")?["targetPort"])?)?))
    }

    pub(super) fn replicas(&self) -> Result<usize> {
        Ok(serde_json::from_value(self.set["spec"]["replicas"].clone())?)
    }

    pub(super) fn template(&self) -> &Value {
        &self.set["spec"]["template"]
    }

    pub(super) fn container(&self) -> &Value {
        &self.template()["spec"]["containers"][0]
    }

    /// Whether `/data` outlives a pod.
    pub(super) fn keeps_data(&self) -> Result<bool> {
        let mount = items(&self.container()["volumeMounts"]).find(|mount| mount["mountPath"] == "/data");
        let name = &mount.ok_or("nothing is mounted at /data")?["name"];
        Ok(items(&self.set["spec"]["volumeClaimTemplates"]).any(|claim| claim["metadata"]["name"] == *name))
    }

    /// The DNS name of all pods, ready or not.
    pub(super) fn headless_name(&self) -> Result<String> {
        let name = &self.set["spec"]["serviceName"];
        let service = &self.object("Service", name)?["spec"];
        let labels = pairs(&self.template()["metadata"]["labels"])?;
        let selects = pairs(&service["selector"])?.iter().all(|label| labels.contains(label));
        if !selects || service["clusterIP"] != "None" || service["publishNotReadyAddresses"] != true {
            return Err(format!("{name} does not publish all pods").into());
        }
        Ok(format!("{}.{NAMESPACE}.svc.cluster.local", text(name)?))
    }

    /// The path of the StatefulSet's scale, if the pods' account may read that and nothing else.
    pub(super) fn readable_scale(&self) -> Option<String> {
        let name = self.set["metadata"]["name"].as_str()?;
        let account = &self.template()["spec"]["serviceAccountName"];
        self.object("ServiceAccount", account).ok()?;
        let subject = json!({"kind": "ServiceAccount", "name": account, "namespace": NAMESPACE});
        let binding = self.objects.iter().find(|it| it["subjects"][0] == subject)?;
        let rules = json!([{"apiGroups": ["apps"], "resources": ["statefulsets/scale"], "resourceNames": [name], "verbs": ["get"]}]);
        (self.object("Role", &binding["roleRef"]["name"]).ok()?["rules"] == rules)
            .then(|| format!("/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/{name}/scale"))
    }

    /// The container's port of this name.
    pub(super) fn port(&self, name: &str) -> Result<u16> {
        let port = items(&self.container()["ports"]).find(|port| port["name"] == name);
        Ok(serde_json::from_value(port.ok_or(format!("no port {name}"))?["containerPort"].clone())?)
    }

    /// The container of one pod.
    pub(super) fn spec(&self, ordinal: usize, address: Ipv4Addr) -> Result<Spec> {
        let container = self.container();
        let arguments = texts(&container["args"])?;
        if !container["command"].is_null() || arguments.iter().any(|word| word.contains('$')) {
            return Err("another entry point and references to variables are not supported".into());
        }
        let variable = |it: &Value| Ok((text(&it["name"])?.to_owned(), self.variable(it, ordinal, address)?));
        let limit = text(&container["resources"]["limits"]["memory"])?;
        let gibibytes: u64 = limit.strip_suffix("Gi").ok_or("the memory limit is not in Gi")?.parse()?;
        let environment = items(&container["env"]).map(variable).collect::<Result<_>>()?;
        Ok(Spec { arguments, environment, memory_limit: Some(gibibytes << 30) })
    }

    fn variable(&self, variable: &Value, ordinal: usize, address: Ipv4Addr) -> Result<String> {
        let Some(from) = variable.get("valueFrom") else { return Ok(text(&variable["value"])?.to_owned()) };
        if let Some(reference) = from.get("configMapKeyRef") {
            let data = &self.object("ConfigMap", &reference["name"])?["data"];
            return Ok(text(&data[text(&reference["key"])?])?.to_owned());
        }
        Ok(match text(&from["fieldRef"]["fieldPath"])? {
            "metadata.name" => format!("{}-{ordinal}", text(&self.set["metadata"]["name"])?),
            "status.podIP" => address.to_string(),
            "spec.nodeName" => format!("worker-{ordinal}"),
            "metadata.labels['topology.kubernetes.io/zone']" => format!("zone-{}", ordinal % ZONES),
            other => return Err(format!("the field {other} is not supported").into()),
        })
    }

    /// Path and content of every mounted key of a Secret or ConfigMap.
    pub(super) fn files(&self) -> Result<Vec<(String, String)>> {
        let mut files = Vec::new();
        for mount in items(&self.container()["volumeMounts"]).filter(|mount| mount["mountPath"] != "/data") {
            let volume = items(&self.template()["spec"]["volumes"]).find(|it| it["name"] == mount["name"]);
            let volume = volume.ok_or_else(|| format!("no volume for {mount}"))?;
            let object = match volume.get("secret") {
                Some(secret) => self.object("Secret", &secret["secretName"])?,
                None => self.object("ConfigMap", &volume["configMap"]["name"])?,
            };
            for (key, mut content) in pairs(&object["data"])? {
                if object["kind"] == "Secret" {
                    content = String::from_utf8(BASE64_STANDARD.decode(content)?)?;
                }
                files.push((format!("{}/{key}", text(&mount["mountPath"])?), content));
            }
        }
        Ok(files)
    }

    fn object(&self, kind: &str, name: &Value) -> Result<&Value> {
        let found = self.objects.iter().find(|it| it["kind"] == kind && it["metadata"]["name"] == *name);
        Ok(found.ok_or_else(|| format!("no {kind} {name}"))?)
    }
}

/// A field that counts seconds.
pub(super) fn seconds(value: &Value) -> Result<Duration> {
    Ok(Duration::from_secs(value.as_u64().ok_or_else(|| format!("{value} is not a number of seconds"))?))
}
