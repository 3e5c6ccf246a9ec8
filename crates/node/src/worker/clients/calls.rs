//! Callers inside the process that wait for their replies.

use crate::base::{Delivery, SlabId, local_call, unconfirmed};
use crate::observation::worker as observe;
use crate::worker::clients::{Caller, Clients};
use crate::worker::env::Env;
use crate::worker::queues::Queues;

impl Caller {
    /// What the observation of its request needs. That has slot 0.
    pub(crate) fn observed(&mut self, is_answered: bool) -> observe::Client<'_> {
        observe::Client {
            addr: &self.addr,
            name: local_call::NAME,
            slots: u64::from(is_answered)..1,
            timeline: &mut self.timeline,
        }
    }
}

impl Clients {
    pub(crate) fn deliver_to_caller(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        key: SlabId,
        delivery: Delivery,
    ) {
        let Some(caller) = self.callers.get_mut(key) else { return };
        queues.observer.delivered(env, caller.observed(false), 0, &delivery);
        let reply = match delivery {
            Delivery::Bytes(bytes) => bytes,
            Delivery::Unconfirmed { wrote } => unconfirmed(wrote).to_vec(),
            // Left over from a blocking command's attempt that found nothing.
            Delivery::Released(_) if caller.gates == 0 => return,
            Delivery::Released(_) => {
                caller.gates -= 1;
                if caller.gates > 0 {
                    return;
                }
                std::mem::take(&mut caller.reply)
            }
        };
        queues.observer.finish(env, &mut caller.observed(true));
        if let Some(caller) = self.callers.remove(key) {
            if let Some(line) = caller.monitor_line.filter(|_| !observe::is_refusal(&reply)) {
                env.shared.telemetry.show_to_all(line);
            }
            (caller.respond)(reply);
        }
    }

    /// Keeps the reply to a caller until `gates` commits have happened.
    pub(crate) fn gate_call(&mut self, key: SlabId, reply: Vec<u8>, gates: u32) {
        if let Some(caller) = self.callers.get_mut(key) {
            (caller.reply, caller.gates) = (reply, gates);
        }
    }
}
