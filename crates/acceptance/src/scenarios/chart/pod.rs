//! One pod, run as a kubelet does: probes while it lives; then the pre-stop hook, SIGTERM and the grace period.

use super::api_server::ApiServer;
use super::load::Load;
use super::manifests::{Manifests, seconds};
use crate::programs::{text, texts};
use harness::Result;
use harness::container::{Process, Runtime, Spec};
use harness::http_client::HttpClient;
use serde_json::Value;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

/// Proxies send new connections to a pod for about so long after its deletion.
const ENDPOINT_LAG: Duration = Duration::from_millis(500);

/// What the threads of a pod's probes and client share. They end by themselves after the pod.
#[derive(Default)]
struct State {
    was_ready: AtomicBool,
    is_stopping: AtomicBool,
}

pub(super) struct Pod {
    pub(super) server: Process,
    pub(super) resp: SocketAddr,
    ordinal: usize,
    spec: Spec,
    /// Its `spec` in Kubernetes, which later changes of the template do not reach.
    definition: Value,
    state: Arc<State>,
}

impl Pod {
    /// Starts it on the host of its ordinal. It gets a client as soon as it is ready.
    pub(super) fn start(
        runtime: &Runtime<'_>,
        manifests: &Manifests,
        ordinal: usize,
        address: Ipv4Addr,
        load: &Arc<Load>,
    ) -> Result<Pod> {
        let (spec, resp) = (manifests.spec(ordinal, address)?, (address, manifests.port("resp")?).into());
        let definition = manifests.template()["spec"].clone();
        let pod = Pod {
            server: runtime.start(ordinal, &spec)?,
            resp,
            ordinal,
            spec,
            definition,
            state: Arc::default(),
        };
        pod.probe(manifests, "livenessProbe", load)?;
        pod.probe(manifests, "readinessProbe", load)?;
        Ok(pod)
    }

    /// Reaching the failure threshold is an error: the pod would be killed, or taken out of the service.
    fn probe(&self, manifests: &Manifests, kind: &'static str, load: &Arc<Load>) -> Result<()> {
        let probe = &manifests.container()[kind];
        let address = (self.server.address, manifests.port(text(&probe["httpGet"]["port"])?)?).into();
        let path = text(&probe["httpGet"]["path"])?.to_owned();
        let (period, timeout) = (seconds(&probe["periodSeconds"])?, seconds(&probe["timeoutSeconds"])?);
        let threshold = probe["failureThreshold"].as_u64().ok_or("no failureThreshold")?;
        let (state, load, resp) = (Arc::clone(&self.state), Arc::clone(load), self.resp);
        thread::spawn(move || {
            let (mut failures, is_readiness) = (0, kind == "readinessProbe");
            while !state.is_stopping.load(Relaxed) {
                let reply = HttpClient::new(address, timeout).request("GET", &path, b"");
                failures = if reply.is_ok_and(|reply| reply.status == 200) { 0 } else { failures + 1 };
                if failures == threshold && (!is_readiness || state.was_ready.load(Relaxed)) {
                    load.errors.lock().push(format!("{address}: the {kind} has failed"));
                }
                if is_readiness && failures == 0 && !state.was_ready.swap(true, Relaxed) {
                    let (state, load) = (Arc::clone(&state), Arc::clone(&load));
                    thread::spawn(move || load.run(resp, &state.is_stopping));
                }
                sleep(period);
            }
        });
        Ok(())
    }

    pub(super) fn was_ready(&self) -> bool {
        self.state.was_ready.load(Relaxed)
    }

    /// From now on its client may get errors.
    pub(super) fn mark_stopping(&self) {
        self.state.is_stopping.store(true, Relaxed);
    }

    /// Fails unless the hook and the server both exit with 0 within the grace period.
    pub(super) fn stop(mut self, runtime: &Runtime<'_>, api: &ApiServer, load: &Load) -> Result<()> {
        self.spec.environment.extend(api.environment());
        let grace = seconds(&self.definition["terminationGracePeriodSeconds"])?;
        let command = texts(&self.definition["containers"][0]["lifecycle"]["preStop"]["exec"]["command"])?;
        let began = Instant::now();
        let mut hook = runtime.exec(self.ordinal, &self.spec, &command)?;
        sleep(ENDPOINT_LAG);
        load.connect(self.resp)
            .map_err(|error| format!("pod {} is still an endpoint: {error}", self.ordinal))?;
        let hook = hook.wait(grace)?;
        if began.elapsed() < 2 * ENDPOINT_LAG {
            return Err(format!("pod {} gets SIGTERM while it is an endpoint", self.ordinal).into());
        }
        self.server.terminate()?;
        let server = self.server.wait(grace.saturating_sub(began.elapsed()))?;
        if !hook.success() || !server.success() {
            return Err(format!("pod {}: hook {hook}, server {server}", self.ordinal).into());
        }
        runtime.network.remove_addresses(self.ordinal)
    }
}

impl Drop for Pod {
    fn drop(&mut self) {
        self.mark_stopping();
    }
}
