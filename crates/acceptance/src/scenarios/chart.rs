//! The life of the Helm chart under load, with the command line, environment, hook and probes that it renders.
//!
//! No Kubernetes runs: `stateful_set` and `pod` do what its controller and kubelet would.

mod api_server;
mod certificate;
mod lint;
mod load;
mod manifests;
mod pod;
mod stateful_set;

use crate::programs::{items, missing, output, text};
use certificate::Certificate;
use harness::Result;
use harness::container::{Process, Runtime, eventually, one_cluster_by};
use harness::context::Context;
use harness::network::play_on_hosts;
use harness::report::Report;
use load::Load;
use manifests::Manifests;
use serde_json::{Value, json};
use stateful_set::StatefulSet;
use std::process::Command;
use std::time::{Duration, Instant};

const PODS_MAX: usize = 5;
const PASSWORD: &str = "p@ss: \"$(word)\"";
const SECRETS: [&str; 2] = ["the first cluster secret", "the second cluster secret"];
const TLS_SECRET: &str = "certificate";
const SERVER_NAME: &str = "cache-hypercache.shop.svc";
const TIMEOUT: Duration = Duration::from_secs(60);
/// Writes that every step waits for, so that none passes without load.
const WRITES_MIN: usize = 300;
const ERRORS_SHOWN: usize = 5;
/// Three quarters of the chart's memory limit.
const MAXMEMORY_MB: u64 = 768;

pub(crate) fn run(context: &Context) -> Result<Report> {
    if let Some(skipped) = missing(context, &["Helm", "kubernetes-validate"]) {
        return Ok(skipped);
    }
    let mut report = lint::run(context)?;
    let [old, new] =
        SECRETS.map(|secret| Manifests::render(context, &json!({"auth": {"clusterSecret": secret}})));
    let restarts = old?.template() != new?.template();
    report.require("a changed secret restarts the pods", restarts, restarts);
    let backup = json!({"schedule": "@daily", "location": "s3://bucket", "s3Secret": "keys"});
    let has_backups = Manifests::render(context, &json!({"backup": backup}))?
        .yaml
        .contains("HYPERCACHE_BACKUP_S3_SECRET_KEY");
    report.require("the pods get the keys for backups", has_backups, has_backups);
    let backup = json!({"schedule": "@daily", "location": "s3://bucket", "s3Credentials": "web-identity"});
    let values =
        json!({"backup": backup, "serviceAccountAnnotations": {"eks.amazonaws.com/role-arn": "backups"}});
    let yaml = Manifests::render(context, &values)?.yaml;
    let has_role =
        ["HYPERCACHE_BACKUP_S3_CREDENTIALS", "role-arn: backups"].iter().all(|it| yaml.contains(it));
    report.require("the pods get a role for backups without a Secret", has_role, has_role);
    let tls = Certificate::new(&format!("DNS:{SERVER_NAME}"))?;
    for (name, has_volumes, zones, certificate) in [
        ("tls", true, "none", Some(&tls)),
        ("volumes", true, "zone", None),
        ("no-volumes", false, "node", None),
    ] {
        report.append(play_on_hosts(PODS_MAX, |network| {
            let runtime = Runtime::new(context, network, &format!("chart-{name}"))?;
            println!("   logs in {}", runtime.logs().display());
            let mut values = json!({
                "auth": {"password": PASSWORD, "clusterSecret": SECRETS[0]},
                "persistence": {"enabled": has_volumes},
                "zones": {"from": zones},
                "preStopDelaySeconds": 1,
                "rbac": {"create": certificate.is_some()},
            });
            if certificate.is_some() {
                values["tls"] = json!({"existingSecret": TLS_SECRET, "authClients": true});
                values["serviceMonitor"] = json!({"enabled": true});
            }
            let load = Load::new(certificate.map(Certificate::client).transpose()?);
            let began = Instant::now();
            let set = StatefulSet::install(&runtime, render(context, &values, certificate)?, load)?;
            let mut release = Release {
                context,
                name,
                values,
                certificate,
                set,
                began,
                written: 0,
                report: Report::default(),
            };
            let outcome = if certificate.is_some() { release.play_tls() } else { release.play(has_volumes) };
            release.report.require_ok(&format!("{name}: every step completes"), outcome);
            Ok(release.report)
        })?);
    }
    Ok(report)
}

fn render(context: &Context, values: &Value, certificate: Option<&Certificate>) -> Result<Manifests> {
    let mut manifests = Manifests::render(context, values)?;
    if let Some(certificate) = certificate {
        manifests.add_secret(TLS_SECRET, certificate)?;
    }
    Ok(manifests)
}

/// An installed chart.
struct Release<'a> {
    context: &'a Context,
    name: &'a str,
    values: Value,
    certificate: Option<&'a Certificate>,
    set: StatefulSet<'a>,
    /// When the current step began, and the keys written until then.
    began: Instant,
    written: usize,
    report: Report,
}

impl Release<'_> {
    fn play(&mut self, has_volumes: bool) -> Result<()> {
        self.check("install", 3)?;
        let maxmemory = self.set.load.connect(self.set.pods[&0].resp)?.figure("memory", "maxmemory")?;
        self.report.exactly(
            &format!("{}: maxmemory in MB", self.name),
            maxmemory.div_ceil(1 << 20),
            MAXMEMORY_MB,
        );
        for _ in 0..self.context.rounds(3, 1) {
            self.roll()?;
            self.resize(5, 0)?;
            self.check("3 to 5", 5)?;
            self.resize(3, 0)?;
            self.check("5 to 3 by SIGTERM", 5)?;
            // With five voters, two of them gone, this would be an outage.
            self.roll()?;
            self.resize(5, 3)?;
            self.check("3 to 5 again", 5)?;
            self.resize(3, 0)?;
            self.check("5 to 3 by leaving", 3)?;
        }
        self.values["rbac"] = json!({});
        self.roll()?;
        self.scale_in_one_step()?;
        if !self.context.short {
            let [old, new] = SECRETS;
            for (secret, also) in [(old, new), (new, old), (new, "")] {
                self.values["auth"]["clusterSecret"] = secret.into();
                self.values["auth"]["clusterSecretAlso"] = also.into();
                self.roll()?;
            }
        }
        self.all_down_and_up(has_volumes)
    }

    fn play_tls(&mut self) -> Result<()> {
        self.check("install", 3)?;
        let pod = &self.set.pods[&0];
        let is_refused = pod.server.get("/api/cluster/status", PASSWORD)?["error"] == "Forbidden"
            && Load::default().connect(pod.resp).is_err();
        self.report.require("tls: plain text is refused", is_refused, is_refused);
        let has_metrics = self.scrape(&pod.server, "/metrics")?.contains("# TYPE");
        self.report.require("tls: the ServiceMonitor gets metrics", has_metrics, has_metrics);
        self.roll()?;
        self.scale_in_one_step()
    }

    fn get(&self, server: &Process, path: &str) -> Result<Value> {
        match self.certificate {
            Some(_) => Ok(serde_json::from_str(&self.scrape(server, path)?)?),
            None => server.get(path, PASSWORD),
        }
    }

    /// Gets `path` with the TLS settings of the ServiceMonitor.
    fn scrape(&self, server: &Process, path: &str) -> Result<String> {
        let (endpoint, port) = self.set.manifests.monitored()?;
        let tls = &endpoint["tlsConfig"];
        let mut curl = Command::new("curl");
        for (flag, source) in [
            ("--cacert", &tls["ca"]["secret"]),
            ("--cert", &tls["cert"]["secret"]),
            ("--key", &tls["keySecret"]),
        ] {
            let secret = self.certificate.filter(|_| source["name"] == TLS_SECRET).ok_or("no such Secret")?;
            curl.arg(flag).arg(secret.path(text(&source["key"])?));
        }
        let host = format!("{}:{port}", text(&tls["serverName"])?);
        curl.args(["-sS", "--max-time", "5", "--noproxy", "*", "--oauth2-bearer", PASSWORD, "--resolve"]);
        curl.arg(format!("{host}:{}", server.address));
        output(curl.arg(format!("{}://{host}{path}", text(&endpoint["scheme"])?)), "")
    }

    fn scale_in_one_step(&mut self) -> Result<()> {
        self.resize(5, 0)?;
        self.check("3 to 5 with a Role", 5)?;
        self.resize(3, 0)?;
        self.check("5 to 3 in one step", 3)
    }

    fn roll(&mut self) -> Result<()> {
        let members = items(&self.get(&self.set.pods[&0].server, "/api/cluster/members")?["members"]).count();
        self.set.roll(render(self.context, &self.values, self.certificate)?)?;
        self.check("rolling restart", members)
    }

    fn resize(&mut self, replicas: usize, scale_down_to: usize) -> Result<()> {
        self.values["replicas"] = replicas.into();
        self.values["scaleDownTo"] = scale_down_to.into();
        self.set.resize(render(self.context, &self.values, self.certificate)?)
    }

    /// Without volumes this loses every key, which shows that a loss is noticed.
    fn all_down_and_up(&mut self, has_volumes: bool) -> Result<()> {
        self.set.scale(0)?;
        if has_volumes {
            self.set.scale(3)?;
        } else {
            let keys = std::mem::take(&mut *self.set.load.acknowledged.lock());
            self.written = 0;
            self.set.scale(3)?;
            let lost = self.set.load.lost(self.set.pods[&0].resp, &keys)?;
            self.report.exactly("no-volumes: keys gone with all pods", lost, keys.len() as u64);
        }
        self.check("all down and up", 3)
    }

    /// After a step: one settled cluster of so many `members`, in which every pod votes and no key is lost.
    fn check(&mut self, step: &str, members: usize) -> Result<()> {
        let name = format!("{}: {step}", self.name);
        let servers: Vec<_> = self.set.pods.values().map(|pod| &pod.server).collect();
        eventually(TIMEOUT, || {
            let status = one_cluster_by(&servers, |server, path| self.get(server, path))?;
            let voters = items(&status["members"]).filter(|member| member["voter"] == true).count();
            if (items(&status["members"]).count(), voters) != (members, servers.len()) {
                return Err(
                    format!("expected {members} members and {} voters: {status}", servers.len()).into()
                );
            }
            let is_loaded = self.set.load.acknowledged.lock().len() >= self.written + WRITES_MIN;
            if is_loaded { Ok(()) } else { Err("too few writes are acknowledged".into()) }
        })
        .map_err(|error| format!("{step}: {error}"))?;
        let keys = self.set.load.acknowledged.lock().clone();
        println!("   {name}: {:.1} s, {} keys", self.began.elapsed().as_secs_f64(), keys.len());
        self.report.exactly(
            &format!("{name}: keys lost"),
            self.set.load.lost(self.set.pods[&0].resp, &keys)?,
            0,
        );
        let errors = std::mem::take(&mut *self.set.load.errors.lock());
        errors.iter().take(ERRORS_SHOWN).for_each(|error| self.report.note(format!("{name}: {error}")));
        self.report.exactly(&format!("{name}: errors"), errors.len() as u64, 0);
        (self.began, self.written) = (Instant::now(), keys.len());
        Ok(())
    }
}
