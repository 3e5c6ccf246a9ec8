//! Takes the events, messages and settings that other nodes send.

use crate::observation::wire::calls::row_of;
use crate::shared::Mail;
use crate::wire::Notice;
use crate::wire::frame::Argv;
use crate::worker::env::Env;
use crate::worker::execute::LocalRunner;
use crate::worker::peer::missed_messages::take_missed;
use crate::worker::request::log_denial;
use crate::worker::send::events::PUBLISHER;
use commands::events::database_of_channel;
use commands::session::ChannelKind;

/// The directive that selects the events.
const DIRECTIVE: &str = "notify-keyspace-events";

impl LocalRunner<'_> {
    /// Handles a one-way message from another node.
    pub(crate) fn take_notice(&mut self, notice: &Notice) {
        match notice {
            Notice::Published { is_shard: false, messages } => {
                self.take_published(ChannelKind::Channel, messages);
            }
            Notice::Published { is_shard: true, messages } => {
                self.take_published(ChannelKind::Shard, messages);
            }
            Notice::Missed { incarnation, channels } => take_missed(self.env, *incarnation, channels),
            Notice::Denial(refused) => log_denial(self.env, refused.clone()),
            Notice::EventsWanted { letters, set_at } => take_wanted_events(self.env, letters, *set_at),
            Notice::Executed { command, nanos, is_whole } => {
                if let Some(command) = row_of(command.as_bytes()) {
                    self.env.node.stats.of(self.env.index).ran_for_peer(
                        command.index(),
                        u64::from(*is_whole),
                        *nanos,
                    );
                }
            }
            Notice::AvoidableRounds { rule, rounds } => {
                self.env.shared.telemetry.delays.lock().add_rounds(rule.clone(), *rounds);
            }
            Notice::Movers { .. } => unreachable!("its link takes it"),
            Notice::Rename { .. } if self.env.index != PUBLISHER => self.pass_to_publisher(notice.clone()),
            Notice::Rename { mark, db, key } => {
                self.notify.renames.mark(
                    (*db, key.clone()),
                    *mark,
                    self.env.now,
                    &mut self.queues.outgoing.messages,
                );
            }
        }
    }

    /// One worker orders the events of all nodes, whichever workers have their links.
    fn pass_to_publisher(&self, notice: Notice) {
        self.env.node.post(PUBLISHER, Mail::Events(Box::new(notice)));
    }

    /// Delivers messages published on another node.
    fn take_published(&mut self, kind: ChannelKind, messages: &Argv) {
        let mut messages = messages.iter();
        while let Some((channel, payload)) = messages.next().zip(messages.next()) {
            let is_remote_event = kind == ChannelKind::Channel && database_of_channel(channel).is_some();
            if is_remote_event && self.env.index != PUBLISHER {
                let messages = Argv::copy_of(&[channel, payload]);
                self.pass_to_publisher(Notice::Published { is_shard: false, messages });
                continue;
            }
            let mut receivers = self.env.shared.registry.receivers(kind, channel, payload);
            receivers.iter_mut().for_each(|outgoing| outgoing.is_remote_event = is_remote_event);
            self.notify.renames.show(channel, payload, receivers, &mut self.queues.outgoing.messages);
        }
    }
}

/// Applies another node's event setting. Of concurrent settings, the later one wins on every node.
fn take_wanted_events(env: &Env, letters: &[u8], set_at: Option<u64>) {
    let (mut asked_at, ours) = (env.node.events.configured_at.lock(), env.node.platform.limits().events);
    if set_at.is_none() && (ours.is_on() || *asked_at > 0) {
        return;
    }
    if let Some(at) = set_at {
        if (at, letters) < (*asked_at, ours.letters().as_bytes()) {
            return;
        }
        *asked_at = at;
    }
    if env.node.platform.config_set(&[(DIRECTIVE, letters)]).is_err() {
        tracing::warn!("another node wants keyspace events that this one does not know");
    }
    env.shared.settings.reload_limits();
}
