//! What other threads ask of a worker.

use crate::base::Counter;
use crate::shared::Mail;
use crate::users::worker::refresh_users;
use crate::worker::Worker;
use crate::worker::commit::record_sender::attach_partition;
use crate::worker::driver::calls::{resume_calls, run_call};
use crate::worker::driver::pipes::serve_pipe;
use crate::worker::route::blocking::unblock::unblock;
use crate::worker::route::metadata::take_agreement;
use crate::worker::route::pause::ask_for_pause;
use crate::worker::route::stores::advance_stores;

impl Worker {
    /// Handles messages from other threads.
    pub fn receive_mail(&mut self) {
        self.begin_turn();
        let all = self.env.node.take_mail(self.env.index);
        self.env.stat(Counter::WakeUps, u64::from(!all.is_empty()));
        for mail in all {
            self.env.note_work();
            match mail {
                Mail::Deliver(deliveries) => self.queues.deliveries.extend(deliveries),
                Mail::Unlocked(partition) => self.queues.unlocked.push(partition),
                Mail::Replicate(partition) => self.queues.to_replicate.push(partition),
                Mail::Attach(partition) => {
                    attach_partition(
                        &mut self.peers,
                        &self.env,
                        &mut self.queues,
                        &mut self.notify,
                        partition,
                    );
                }
                Mail::Changed => {
                    self.refresh_routing();
                    ask_for_pause(self);
                    advance_stores(self);
                    refresh_users(&mut self.clients, &self.env, &mut self.queues, &self.blocking);
                    // One pass for many changes: back-pressure must see the replies of each pass.
                    self.queues.should_retry = true;
                    self.transaction_runner().retry_transactions();
                    self.clients.resume_stalled(&mut self.queues);
                    resume_calls(self);
                }
                Mail::Monitor(key, line) => self.clients.show_line(&self.env, &mut self.queues, key, &line),
                Mail::Events(notice) => self.local().take_notice(&notice),
                Mail::Publish(outgoing) => {
                    self.queues.outgoing.messages.extend(outgoing);
                    self.clients.show_messages(&self.env, &mut self.queues);
                }
                Mail::Changes(link, changes) => self.notifier().take_changes(link, &changes),
                Mail::Invalidation(key, invalidated) => {
                    self.clients.send_invalidation(&self.env, &mut self.queues, key, &invalidated, true);
                }
                Mail::Resume(key) => self.queues.ready.push(key),
                Mail::Admit(key) => self.peers.admit_request(&self.env, &mut self.queues, key),
                Mail::RetryDeferred => self.queues.should_retry = true,
                Mail::PurgeMemory => self.env.node.platform.purge_memory(),
                Mail::ReleasePages => {
                    self.env.node.platform.release_thread_memory();
                    self.env.node.platform.purge_memory_soon();
                }
                Mail::Kill(key) => self.clients.kill(&self.env, &mut self.queues, key),
                Mail::Unblock(key, how) => unblock(self, key, how),
                Mail::WantEvents => self.sender().tell_wanted_events(),
                Mail::AskForCopies => self.peers.ask_for_copies(&self.env, &mut self.queues),
                Mail::TakeCopies => self.enforcer.forget_down(&self.env),
                Mail::Call(call) => run_call(self, call),
                Mail::Pipe(channel) => serve_pipe(self, &channel),
                Mail::Agreed(answered) => take_agreement(self, *answered),
                Mail::Correlation(primary, correlation) => {
                    self.sender().send_correlation(primary, *correlation);
                }
                Mail::Forget(node) => self.peers.drop_links_to(&mut self.queues, node),
                Mail::Answer { link, partition, answer } => {
                    self.peers.answer_primary(&mut self.queues, link, partition, &answer);
                }
            }
        }
        self.end_turn();
    }
}
