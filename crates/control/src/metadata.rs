//! Users, libraries, settings and stores are changed by the Raft group, like the map that carries them.

use cluster::{MapCommand, Refusal, StoreCommand};
use commands::acl::Users;
use node::ProposalOutcome;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

use super::core::Core;
use super::rpc::{Answer, Request};
use crate::{relay, settings};

/// Longest wait for a change to be agreed on.
const PATIENCE: Duration = Duration::from_secs(4);
/// Interval between warnings that the users cannot be replaced.
const TELLS_EVERY: Duration = Duration::from_secs(10);
/// Pause between two tries to replace the users.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Proposes a change of users, function libraries, settings or stores.
pub(super) async fn propose_change(core: &Arc<Core>, command: MapCommand) -> ProposalOutcome {
    let awaits_members = matches!(
        command,
        MapCommand::SetConfig(_) | MapCommand::SetSite(_) | MapCommand::Stores(StoreCommand::Request { .. })
    );
    match relay::ask_leader(core, Request::Propose(command), PATIENCE).await {
        Ok(Answer::Applied(applied)) => match applied.refused {
            None if awaits_members => {
                settings::await_members(core, applied.version).await;
                ProposalOutcome::Agreed
            }
            None => ProposalOutcome::Agreed,
            Some(Refusal::StaleTable) => ProposalOutcome::Stale,
            Some(Refusal::Invalid) => {
                ProposalOutcome::Failed("there are too many, or too long ones".to_owned())
            }
            Some(Refusal::NotBootstrapped) => ProposalOutcome::Failed("there is no cluster yet".to_owned()),
            Some(other) => ProposalOutcome::Failed(format!("refused: {other:?}")),
        },
        Ok(Answer::Refused(reason)) => ProposalOutcome::Failed(reason),
        Ok(other) => ProposalOutcome::Failed(format!("unexpected answer {other:?}")),
        Err(obstacle) => ProposalOutcome::Failed(obstacle.to_string()),
    }
}

/// Replaces the cluster's users once the cluster exists: the way back in for a locked-out operator.
pub(super) async fn replace_users(core: Arc<Core>, users: Arc<Users>) {
    let mut tell_at = core.clock.mono() + TELLS_EVERY;
    loop {
        let expected = core.raft.map().users.version;
        match propose_change(&core, node::replace_users(&users, expected)).await {
            ProposalOutcome::Agreed => {
                return core.events.warn(
                    "the users in this node's configuration have replaced the cluster's (reset-users)",
                );
            }
            ProposalOutcome::Failed(reason) if core.clock.mono() >= tell_at => {
                tell_at = core.clock.mono() + TELLS_EVERY;
                core.events.error(format!("the users cannot be replaced (reset-users): {reason}"));
            }
            outcome => tracing::debug!(?outcome, "reset-users"),
        }
        sleep(RETRY_PAUSE).await;
    }
}
