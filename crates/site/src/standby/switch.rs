//! Leads a planned switch at the cluster that gives up its writes: see [`commands::site::Switch`].

use super::connection::Silent;
use super::context::{Context, line_of, until};
use super::source::Source;
use anyhow::{Context as _, Result, anyhow, bail};
use commands::site::{Address, Site, Switch};
use std::rc::Rc;
use std::time::Duration;
use stdx::planted;

/// Writes wait at most so long for a switch by `REPLICAOF`, and for the address of a `FAILOVER` to answer.
const WAIT_MAX: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// What the address of a switch turns out to be.
enum Target {
    /// A standby of this cluster, with its id.
    Standby(u64, Address),
    /// Any other server. If it was this cluster's standby, it may lack the last writes.
    Other { lacks_writes: bool },
}

pub(super) async fn run(cx: Rc<Context>) {
    let site = cx.site();
    let (Some(switch), number) = (&site.switch, site.switches) else { return };
    let timeout = switch.timeout_ms.map(Duration::from_millis).or((!switch.is_failover).then_some(WAIT_MAX));
    let outcome = match timeout {
        // The clock cannot count to every number.
        Some(timeout) => {
            cx.within(timeout.min(Duration::from_secs(u32::MAX.into())), prepare(&cx, switch)).await
        }
        None => Some(prepare(&cx, switch).await),
    };
    let end = |site: &mut Site| {
        let Some(switch) = site.switch.clone().filter(|_| site.switches == number) else { return };
        let Some(own) = cx.shared.lineage() else { return };
        match (&outcome, switch.standby.filter(|_| switch.is_forced), switch.target) {
            (Some(Ok(Target::Standby(standby, address))), ..) => {
                site.complete_switch(&own, *standby, address.clone());
                cx.handed_over_in.set(Some(site.generation));
            }
            (Some(Ok(Target::Other { lacks_writes })), _, Some(target)) => {
                if *lacks_writes {
                    site.abort_switch(
                        "that standby was promoted before it had the last writes. This cluster refuses writes and keeps \
                         its keys: see master_link_error in INFO replication",
                    );
                }
                site.switch = None;
                site.follow(target);
            }
            (Some(Err(error)), ..) => site.abort_switch(&gave_up(&line_of(error))),
            (_, Some(standby), Some(target)) => site.complete_switch(&own, standby, target),
            _ => site.abort_switch(&gave_up("no standby there has confirmed the last write in time")),
        }
    };
    while let Err(error) = cx.change_site(end).await {
        tracing::debug!("the end of the switch is not recorded yet: {error:#}");
        cx.sleep(RETRY_PAUSE).await;
    }
}

fn gave_up(reason: &str) -> String {
    format!("the switch was given up, and this cluster goes on taking writes: {reason}")
}

/// Returns when the roles can change.
async fn prepare(cx: &Context, switch: &Switch) -> Result<Target> {
    let confirmed = |site: &Site| site.switch.as_ref().map(|it| it.confirmed.clone()).unwrap_or_default();
    let Some(address) = &switch.target else {
        let standby = until(|| {
            let site = cx.site();
            site.standbys().find(|it| confirmed(&site).contains(&it.cluster)).cloned()
        })
        .await;
        let mut failure = anyhow!("the standby has no address");
        for address in &standby.nodes {
            match identify(cx, switch, address).await {
                Ok(target @ Target::Standby(id, _)) if id == standby.cluster => return Ok(target),
                Ok(_) => failure = anyhow!("another server answers at the standby's address"),
                Err(error) => failure = error,
            }
        }
        return Err(failure);
    };
    loop {
        let target = match cx.within(WAIT_MAX, identify_patiently(cx, switch, address)).await {
            // A standby that is known by its address may take as long as the operator allows.
            None if switch.standby.is_some() => continue,
            target => target.context("the address does not answer")??,
        };
        let Target::Standby(standby, _) = target else { return Ok(target) };
        cx.change_site(|site| site.switch.iter_mut().for_each(|it| it.standby = Some(standby))).await?;
        let is_confirmed = until(|| {
            let site = cx.site();
            let is_confirmed =
                confirmed(&site).contains(&standby) || planted("switch-before-the-confirmation");
            (is_confirmed || site.standbys().all(|it| it.cluster != standby)).then_some(is_confirmed)
        });
        if is_confirmed.await {
            return Ok(target);
        }
        cx.sleep(RETRY_PAUSE).await;
    }
}

async fn identify_patiently(cx: &Context, switch: &Switch, address: &Address) -> Result<Target> {
    loop {
        match (identify(cx, switch, address).await, switch.standby) {
            (Err(error), _) if error.is::<Silent>() => {}
            // Only `FAILOVER` has to tell the standby anything.
            (Err(_), Some(standby)) if !switch.is_failover => {
                return Ok(Target::Standby(standby, address.clone()));
            }
            (target, _) => return target,
        }
    }
}

async fn identify(cx: &Context, switch: &Switch, address: &Address) -> Result<Target> {
    let offer = Source::connect(cx, address).await?.offer;
    let own = cx.shared.lineage().context("the cluster has no lineage")?;
    match offer.greeting {
        Some(greeting) if greeting.follows == Some(own.timeline.cluster) => {
            Ok(Target::Standby(greeting.lineage.timeline.cluster, address.clone()))
        }
        _ if switch.is_failover => {
            bail!("FAILOVER target HOST and PORT is not a replica that is a standby cluster.")
        }
        greeting => {
            Ok(Target::Other { lacks_writes: greeting.is_some_and(|it| it.lineage.lacks_writes_of(&own)) })
        }
    }
}
