//! The controller of a StatefulSet with `podManagementPolicy: Parallel`, and its headless service.

use super::TIMEOUT;
use super::api_server::ApiServer;
use super::load::Load;
use super::manifests::Manifests;
use super::pod::Pod;
use harness::Result;
use harness::container::{Runtime, eventually};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::thread;

pub(super) struct StatefulSet<'a> {
    runtime: &'a Runtime<'a>,
    pub(super) manifests: Manifests,
    api: ApiServer,
    pub(super) pods: BTreeMap<usize, Pod>,
    pub(super) load: Arc<Load>,
}

impl<'a> StatefulSet<'a> {
    /// `helm install --wait`.
    pub(super) fn install(
        runtime: &'a Runtime<'a>,
        manifests: Manifests,
        load: Load,
    ) -> Result<StatefulSet<'a>> {
        if manifests.set["spec"]["podManagementPolicy"] != "Parallel" {
            return Err("only podManagementPolicy Parallel is supported".into());
        }
        let api = ApiServer::start(runtime)?;
        let mut set = StatefulSet { runtime, manifests, api, pods: BTreeMap::new(), load: Arc::new(load) };
        set.scale(set.manifests.replicas()?)?;
        Ok(set)
    }

    /// `helm upgrade --wait` that must restart no pod. Mounted files change only after pods have been stopped:
    /// the controller is faster than a kubelet.
    pub(super) fn resize(&mut self, manifests: Manifests) -> Result<()> {
        if manifests.template() != self.manifests.template() {
            return Err("scaling changes the pod template, which restarts every pod".into());
        }
        self.manifests = manifests;
        self.scale(self.manifests.replicas()?)?;
        self.pods.keys().try_for_each(|ordinal| self.mount(*ordinal))
    }

    /// `helm upgrade` and `kubectl rollout restart`: the next pod goes as soon as the last one is ready.
    pub(super) fn roll(&mut self, manifests: Manifests) -> Result<()> {
        self.manifests = manifests;
        self.api.update(&self.manifests, self.pods.len());
        for ordinal in (0..self.pods.len()).rev() {
            self.delete(ordinal..ordinal + 1)?;
            self.create(ordinal..ordinal + 1)?;
        }
        Ok(())
    }

    /// `kubectl scale`.
    pub(super) fn scale(&mut self, replicas: usize) -> Result<()> {
        self.api.update(&self.manifests, replicas);
        self.delete(replicas..self.pods.len())?;
        self.create(self.pods.len()..replicas)
    }

    fn create(&mut self, ordinals: Range<usize>) -> Result<()> {
        for ordinal in ordinals {
            if !self.manifests.keeps_data()? {
                self.runtime.wipe(ordinal)?;
            }
            self.mount(ordinal)?;
            let address = self.runtime.network.renumber(ordinal)?;
            self.pods
                .insert(ordinal, Pod::start(self.runtime, &self.manifests, ordinal, address, &self.load)?);
            self.publish()?;
        }
        eventually(TIMEOUT, || match self.pods.iter().find(|(_, pod)| !pod.was_ready()) {
            Some((ordinal, _)) => Err(format!("pod {ordinal} is not ready").into()),
            None => Ok(()),
        })
    }

    fn delete(&mut self, ordinals: Range<usize>) -> Result<()> {
        let pods: Vec<Pod> = ordinals.filter_map(|ordinal| self.pods.remove(&ordinal)).collect();
        pods.iter().for_each(Pod::mark_stopping);
        thread::scope(|scope| {
            let stop = |pod: Pod| scope.spawn(|| pod.stop(self.runtime, &self.api, &self.load));
            let stopping: Vec<_> = pods.into_iter().map(stop).collect();
            stopping.into_iter().try_for_each(|thread| thread.join().expect("stopping does not panic"))
        })?;
        self.publish()
    }

    fn mount(&self, ordinal: usize) -> Result<()> {
        if self.manifests.template()["spec"]["automountServiceAccountToken"] == true {
            self.api.mount(self.runtime, ordinal)?;
        }
        self.manifests
            .files()?
            .iter()
            .try_for_each(|(path, content)| self.runtime.write(ordinal, path, content))
    }

    fn publish(&self) -> Result<()> {
        let name = self.manifests.headless_name()?;
        let names: Vec<_> = self.pods.values().map(|pod| (name.as_str(), pod.server.address)).collect();
        self.runtime.publish(&names)
    }
}
