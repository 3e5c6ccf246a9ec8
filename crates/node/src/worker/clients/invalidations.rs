//! Writes invalidations to tracking clients, or to the connections that they redirect to.

use crate::base::{Invalidation, SlabId};
use crate::shared::Mail;
use crate::worker::clients::Clients;
use crate::worker::env::Env;
use crate::worker::fan_out::FanOut;
use crate::worker::queues::Queues;
use commands::client::tracking::{self as messages};
use protocol::{Reply, Version};

impl Clients {
    /// Sends the invalidations that waited for replies which are now out.
    pub(crate) fn tell_due(&mut self, env: &Env, queues: &mut Queues, client: SlabId) {
        let Some(connection) = self.get_mut(client) else { return };
        for invalidated in connection.take_due() {
            self.tell_now(env, queues, client, invalidated);
        }
    }

    pub(crate) fn tell_now(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        client: SlabId,
        invalidated: Invalidation,
    ) {
        let Some(connection) = self.get_mut(client) else { return };
        let Some(tracking) = &connection.session.tracking else { return };
        let Some(id) = tracking.redirect else {
            return self.send_invalidation(env, queues, client, &invalidated, false);
        };
        if let Some(node) = tracking.redirect_node {
            return queues.fan_outs.push(FanOut::of_invalidation(env, client, node, id, &invalidated));
        }
        let place =
            env.shared.clients.records.lock().get(&id).map(|record| (record.worker, record.connection));
        match place {
            Some((worker, other)) if usize::from(worker) == env.index => {
                self.send_invalidation(env, queues, other, &invalidated, true);
            }
            Some((worker, other)) => {
                env.node.post(usize::from(worker), Mail::Invalidation(other, invalidated));
            }
            None => self.break_redirect(env, queues, client, id),
        }
    }

    /// Tells a client that the connection `id` is gone, if it still redirects to that.
    pub(crate) fn break_redirect(&mut self, env: &Env, queues: &mut Queues, client: SlabId, id: u64) {
        let Some(session) = self.get_mut(client).map(|connection| &mut connection.session) else { return };
        let Some(tracking) = session.tracking.as_mut().filter(|it| it.redirect == Some(id)) else { return };
        tracking.is_redirect_broken = true;
        let mut bytes = Vec::new();
        if session.version == Version::Resp3 {
            messages::redirect_broken(&mut Reply::new(&mut bytes, session.version), id);
        }
        self.note_active(client);
        self.push(env, queues, client, &bytes);
    }

    /// Writes an invalidation to a connection: for its own cache, or for a client that `redirects` to it.
    pub(crate) fn send_invalidation(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        conn_id: SlabId,
        invalidated: &Invalidation,
        redirects: bool,
    ) {
        let Some(connection) = self.get_mut(conn_id) else { return };
        let is_subscriber = redirects && connection.session.subscriptions.total() > 0;
        let mut bytes = Vec::new();
        let mut reply = Reply::new(&mut bytes, connection.session.version);
        if messages::invalidation(&mut reply, invalidated.as_deref(), is_subscriber) {
            self.push(env, queues, conn_id, &bytes);
        }
    }
}
