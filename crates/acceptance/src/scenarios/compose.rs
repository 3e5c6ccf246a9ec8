//! The nodes of the Compose file, with the command, environment, secrets and health check that Compose reads.

use crate::programs::{installed, items, missing, output, pairs, passes, text, texts};
use harness::Result;
use harness::container::{Runtime, Spec, eventually, one_cluster};
use harness::context::Context;
use harness::network::play_on_hosts;
use harness::report::Report;
use serde_json::Value;
use std::path::Path;
use std::time::Duration;

const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];
const SECRET: &str = "both password and cluster secret";
const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn run(context: &Context) -> Result<Report> {
    if let Some(skipped) = missing(context, &["Compose"]) {
        return Ok(skipped);
    }
    let json =
        output(installed(context, "compose/bin/docker-compose").args(["config", "--format", "json"]), "")?;
    let config: Value = serde_json::from_str(&json)?;
    let services = config["services"].as_object().ok_or("no services")?;
    let mounts = services.values().flat_map(|service| items(&service["volumes"]));
    let is_absent = |mount: &&Value| !mount["source"].as_str().is_some_and(|path| Path::new(path).exists());
    let absent = mounts.filter(|mount| mount["type"] == "bind").filter(is_absent);
    let mut report = Report::default();
    report.exactly("mounted files that do not exist", absent.count() as u64, 0);
    let play = |network: &_| up(&Runtime::new(context, network, "compose")?, &config["services"]);
    report.append(play_on_hosts(NODES.len(), play)?);
    Ok(report)
}

fn up(runtime: &Runtime<'_>, services: &Value) -> Result<Report> {
    let (mut report, mut servers, mut names) = (Report::default(), Vec::new(), Vec::new());
    let is_healthy = |host: usize| -> Result<bool> {
        let service = &services[NODES[host]];
        let test = texts(&service["healthcheck"]["test"])?;
        let command = test.strip_prefix(&["CMD".to_owned()]).ok_or("the health check needs a shell")?;
        Ok(runtime.exec(host, &spec(service)?, command)?.wait(TIMEOUT)?.success())
    };
    for (host, name) in NODES.into_iter().enumerate() {
        for secret in items(&services[name]["secrets"]) {
            runtime.write(host, text(&secret["target"])?, SECRET)?;
        }
        servers.push(runtime.start(host, &spec(&services[name])?)?);
        names.push((name, servers[host].address));
        runtime.publish(&names)?;
        if host == 0 {
            eventually(TIMEOUT, || servers[0].get("/livez", SECRET))?;
            report.exactly("healthy nodes while one runs", is_healthy(0)?.into(), 0);
        }
    }
    let servers: Vec<_> = servers.iter().collect();
    passes(&mut report, "one cluster", eventually(TIMEOUT, || one_cluster(&servers, SECRET)));
    let healthy = (0..NODES.len()).map(|host| is_healthy(host).map(u64::from)).sum::<Result<u64>>()?;
    report.exactly("healthy nodes", healthy, NODES.len() as u64);
    Ok(report)
}

fn spec(service: &Value) -> Result<Spec> {
    Ok(Spec {
        arguments: texts(&service["command"])?,
        environment: pairs(&service["environment"])?,
        memory_limit: Some(text(&service["mem_limit"])?.parse()?),
    })
}
