//! What copies a cluster's data while its clients work and its faults strike: a standby, and backups.
//!
//! The standby has the settings of its source, and faults of its own whenever that has some. In the end it must have the same
//! keys and values. It may stop only if writes may have been lost. A backup that is finished must have all earlier documents.

use super::documents::refuse_errors;
use crate::download::{Content, Download};
use crate::network::{Client, Host, Network, STEP, port_of};
use crate::run::{ANSWERS_WITHIN, HEALS_WITHIN, is_settled, state};
use crate::setup::Setup;
use crate::world::{Event, World};
use commands::site::{Site, Stop};
use protocol::Value;
use std::sync::Arc;
use std::time::Duration;
use stdx::Mono;

const BACKUP_PAUSE: Duration = Duration::from_secs(2);
/// What the line carries in a step at least: several times what the clients write.
const LINE_BYTES_MIN: usize = 16 * 1024;
const COMPARES_AGAIN: Duration = Duration::from_secs(2);
/// Keys that expire before this are not compared, since the clocks of the sites differ.
const DISTANT_MS: u64 = 2_000_000_000_000;
/// Keys in one pipeline.
const COMPARED_KEYS: usize = 100;
/// Hashes the content of a key, whatever its encoding is. It has no blank, since those separate arguments here.
const DIGEST: &str = "local\tk=KEYS[1]\tlocal\tt=redis.call('TYPE',k).ok\t\
    return\tredis.sha1hex(cjson.encode(redis.call(unpack(({string={'GET',k},list={'LRANGE',k,0,-1},set={'SORT_RO',k,'ALPHA'},\
    zset={'ZRANGE',k,0,-1,'WITHSCORES'},hash={'HMGET',k,1,2,3,4,'text'},stream={'XRANGE',k,'-','+'}})[t]or{'JSON.GET',k}))))";

pub(super) struct Followers {
    network: Network,
    pub(super) standby: Option<World>,
    backup: Option<Download>,
    /// When that backup was asked for, or else when the next is due.
    backup_at: Mono,
}

impl World {
    /// Begins the backups, and starts a standby, as far as the run has them.
    pub(crate) fn begin_followers(&mut self) -> Result<(), String> {
        let setup = self.setup;
        if !setup.has_standby && !setup.takes_backups {
            return Ok(());
        }
        let mut standby = setup.has_standby.then(|| {
            // Fewer partitions would fill limited nodes too unevenly.
            let partitions = setup.partitions >> u8::from(setup.eviction.is_none());
            World::new(Setup {
                seed: setup.seed ^ 1 << 40,
                site: 1,
                partitions,
                is_unattended: false,
                ..setup
            })
        });
        let mut network = Network::new(&mut self.and(&mut standby));
        network.line.bytes_per_step += LINE_BYTES_MIN;
        network.load_bytes_per_step += LINE_BYTES_MIN;
        self.followers = Some(Box::new(Followers { network, standby, backup: None, backup_at: self.now }));
        self.step_followers();
        if setup.has_standby {
            self.heal_standby()?;
            let source = port_of(Host { site: 0, node: 0 });
            refuse_errors(&self.ask_site(1, &format!("REPLICAOF 127.0.0.1 {source}"))?)?;
        }
        Ok(())
    }

    /// Hands the standby and the line over to a caller that drives both sites itself.
    pub(crate) fn take_standby(&mut self) -> Option<(World, Network)> {
        let Followers { standby, network, .. } = *self.followers.take()?;
        Some((standby?, network))
    }

    pub(super) fn step_followers(&mut self) {
        let Some(mut followers) = self.followers.take() else { return };
        if let Some(standby) = &mut followers.standby {
            standby.advance_to(self.now);
            if self.makes_faults && !standby.makes_faults {
                standby.begin_faults();
            } else if !self.makes_faults && std::mem::take(&mut standby.makes_faults) {
                standby.repair_all();
                standby.start_missing(usize::MAX);
            }
            standby
                .invariants
                .violations
                .drain(..)
                .for_each(|it| self.invariants.report(format!("standby: {it}")));
            self.event_log.extend(standby.event_log.drain(..).map(|line| line + " (standby)"));
        }
        followers.network.step(&mut self.and(&mut followers.standby));
        if self.setup.takes_backups {
            self.step_backup(&mut followers);
        }
        self.followers = Some(followers);
        self.plan(self.now + STEP, Event::Followers);
    }

    fn step_backup(&mut self, followers: &mut Followers) {
        if let Some(outcome) = followers.backup.as_mut().and_then(Download::finish) {
            self.log_event(&format!("a backup ends: {:?}", outcome.as_ref().map(Content::len)));
            let violation = outcome.ok().and_then(|it| self.check_backup(&it, followers.backup_at).err());
            self.multi_key.violations.extend(violation);
            (followers.backup, followers.backup_at) = (None, self.now + BACKUP_PAUSE);
        } else if followers.backup.is_none()
            && self.now >= followers.backup_at
            && (!self.clients.are_idle || self.multi_key.runs_documents)
        {
            let node = self.random.below(self.machines.len() as u64) as usize;
            followers.backup = Some(Download::begin(&followers.network, Host { site: 0, node }));
            followers.backup_at = self.now;
        }
    }

    fn check_backup(&self, content: &Content, begun: Mono) -> Result<(), workload::Violation> {
        self.multi_key.documents.check_backup(content.keys().map(|(_, key)| key.as_bytes()), begun)
    }

    /// Once the cluster is healthy and its clients idle, a backup must succeed, and the standby must become equal.
    pub(crate) fn audit_followers(&mut self) -> Result<(), String> {
        if self.setup.takes_backups {
            if !self.until(HEALS_WITHIN, |world| world.followers().backup.is_none()) {
                return Err("a backup does not end".to_owned());
            }
            let (begun, content) = (self.now, self.download(0)?);
            self.check_backup(&content, begun).map_err(|it| format!("the last backup: {it}"))?;
        }
        if !self.setup.has_standby {
            return Ok(());
        }
        self.heal_standby()?;
        self.await_equal_standby()?;
        // A late full sync would hide evictions that the stream of changes leaves out.
        if self.setup.eviction.is_some_and(|it| it.name().starts_with("allkeys")) {
            self.write_until_eviction()?;
            self.await_equal_standby()?;
        }
        Ok(())
    }

    fn await_equal_standby(&mut self) -> Result<(), String> {
        let deadline = self.now + HEALS_WITHIN;
        while let Err(difference) = self.compare_with_standby() {
            let site = self.standby_state();
            // A source cannot tell whether a log that it has not synced was complete.
            if site.stop == Some(Stop::SourceLoss) && (self.may_have_lost() || self.setup.syncs_every_second)
            {
                refuse_errors(&self.ask_site(1, "RESYNC")?)?;
            }
            if self.now > deadline {
                return Err(format!(
                    "the standby does not become equal: {difference}; {:?} {:?}",
                    site.stop, site.error
                ));
            }
            self.until(COMPARES_AGAIN, |_| false);
        }
        Ok(())
    }

    fn compare_with_standby(&mut self) -> Result<(), String> {
        if !self.standby_state().is_linked() {
            return Err("its link is down".to_owned());
        }
        let [mut ours, mut theirs] = [self.download(0)?, self.download(1)?];
        for content in [&mut ours, &mut theirs] {
            content.retain(|_, expire_at| expire_at.is_none_or(|at| at > DISTANT_MS));
        }
        if let Some(key) = ours.keys().chain(theirs.keys()).find(|key| ours.get(key) != theirs.get(key)) {
            return Err(format!(
                "{key:?} expires at {:?} here, and at {:?} there",
                ours.get(key),
                theirs.get(key)
            ));
        }
        let keys: Vec<_> = ours.into_keys().collect();
        for keys in keys.chunk_by(|a, b| a.0 == b.0).flat_map(|of_database| of_database.chunks(COMPARED_KEYS))
        {
            let reads = keys.iter().map(|(_, key)| format!(";EVAL_RO {DIGEST} 1 {key}"));
            let lines = format!("SELECT {}{}", keys[0].0, reads.collect::<String>());
            let [here, there] = [self.ask_site(0, &lines)?, self.ask_site(1, &lines)?];
            refuse_errors(&here).and(refuse_errors(&there))?;
            if let Some(at) = (1..here.len()).find(|at| here[*at] != there[*at]) {
                return Err(format!("the values of {:?} differ", keys[at - 1]));
            }
        }
        Ok(())
    }

    fn heal_standby(&mut self) -> Result<(), String> {
        let is_healthy = |world: &mut World| {
            let standby = world.standby();
            standby.start_missing(usize::MAX);
            standby.forget_wiped();
            is_settled(standby, standby.setup.nodes)
        };
        while !self.until(HEALS_WITHIN, is_healthy) {
            if !self.standby().add_memory_for_copies() {
                return Err(format!("the standby did not settle: {}", state(self.standby())));
            }
        }
        Ok(())
    }

    fn download(&mut self, site: usize) -> Result<Content, String> {
        let (mut download, mut outcome) =
            (Download::begin(&self.followers().network, Host { site, node: 0 }), None);
        self.until(HEALS_WITHIN, |_| {
            outcome = download.finish();
            outcome.is_some()
        });
        outcome
            .ok_or("a backup does not end")?
            .map_err(|error| format!("a backup of site {site} fails: {error}"))
    }

    /// The replies to commands that semicolons separate.
    fn ask_site(&mut self, site: usize, lines: &str) -> Result<Vec<Value>, String> {
        let mut client = Client::new(self.followers().network.connect(Host { site, node: 0 }, false));
        let (count, mut replies) = (client.send(lines), Vec::new());
        let is_answered = self.until(ANSWERS_WITHIN, |_| {
            replies.extend(std::iter::from_fn(|| client.replies(1)).flatten());
            replies.len() == count
        });
        is_answered.then_some(replies).ok_or_else(|| format!("site {site} does not answer {lines:.60}"))
    }

    /// This site, and the other if there is one.
    fn and<'a>(&'a mut self, standby: &'a mut Option<World>) -> Vec<&'a mut World> {
        std::iter::once(self).chain(standby).collect()
    }

    fn followers(&mut self) -> &mut Followers {
        self.followers.as_mut().expect("they have begun")
    }

    fn standby(&mut self) -> &mut World {
        self.followers().standby.as_mut().expect("the run has one")
    }

    fn standby_state(&mut self) -> Arc<Site> {
        self.standby().machines[0].process.as_ref().map(|it| it.shared.site()).unwrap_or_default()
    }
}
