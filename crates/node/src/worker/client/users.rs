//! Connections whose ACL users have changed, and commands that ACLs deny.

use super::connection::Connection;
use crate::admit::acl;
use crate::base::{Owner, ReplyTo, SlabId, denied};
use crate::transaction::decode_transaction;
use crate::wire::Scope;
use crate::worker::{BlockedCommands, Clients, Env, Queues};
use commands::acl::{Denial, LogContext, Refused, outlives_subscriptions};
use commands::session::Selection;
use commands::{Args, Command};
use std::sync::Arc;

impl Env {
    /// Logs a command that was denied to a connection's user.
    #[cold]
    pub(crate) fn note_denial(&self, connection: &Connection, denial: &Denial, context: LogContext) {
        self.refused(acl::log_entry(&connection.session, denial, context, self.now));
    }

    pub(crate) fn refused(&self, refused: Refused) {
        self.stat(denied(refused.reason), 1);
        self.shared.users.log.lock().add(refused, self.wall, self.limits.acl_log_len_max);
    }
}

impl Clients {
    /// Rechecks every connection after the users have changed.
    pub(crate) fn refresh_users(&mut self, env: &Env, queues: &mut Queues, blocking: &BlockedCommands) {
        let generation = env.shared.users.generation();
        if std::mem::replace(&mut self.users_seen, generation) == generation {
            return;
        }
        for key in self.connections.keys() {
            let Some(mut connection) = self.take(key) else { continue };
            blocking.refresh_user(env, key, &mut connection);
            let closes = connection.closing;
            self.put_back(key, connection);
            if closes {
                self.queue_flush(env, queues, key);
            }
        }
    }

    /// The error for a blocked or deferred command that its user may no longer run, or whose store is gone.
    pub(crate) fn refusal_of_waiting(
        &self,
        env: &Env,
        reply_to: ReplyTo,
        db: u8,
        command: &Command,
        args: Args<'_>,
    ) -> Option<String> {
        let Owner::Connection(key) = reply_to.owner else { return None };
        // A connection that is being processed was checked a moment ago.
        let connection = self.get(key)?;
        let session = &connection.session;
        if session.selection == Selection::Dropped && session.db == db && command.uses_database() {
            return Some(commands::stores::DROPPED.to_owned());
        }
        let users = env.shared.users.users();
        let user = users.get(connection.session.user.name())?;
        let denial = commands::acl::check_command(user, db, command, args).err()?;
        env.note_denial(connection, &denial, LogContext::Toplevel);
        Some(denial.error(user))
    }

    /// Like `refusal_of_waiting` for a deferred request, including the commands of a transaction.
    pub(crate) fn refusal_of_deferred(
        &self,
        env: &Env,
        reply_to: ReplyTo,
        scope: Scope,
        db: u8,
        command: &Command,
        args: Args<'_>,
    ) -> Option<String> {
        if scope != Scope::Multi {
            return self.refusal_of_waiting(env, reply_to, db, command, args);
        }
        let queued = decode_transaction(args)?.commands;
        queued.iter().find_map(|queued| {
            self.refusal_of_waiting(
                env,
                reply_to,
                queued.db,
                queued.command.as_ref().ok()?,
                Args::new(queued.argv),
            )
        })
    }
}

impl BlockedCommands {
    /// Picks up changes to a connection's user. If the user was deleted, or may no longer access a subscribed
    /// channel, the connection closes after its pending replies.
    pub(crate) fn refresh_user(&self, env: &Env, conn_id: SlabId, connection: &mut Connection) {
        let generation = env.shared.users.generation();
        let session = &mut connection.session;
        if session.users_seen == generation || session.is_loader {
            return;
        }
        let was_uninformed = env.shared.users.was_uninformed(session.users_seen);
        let former = Arc::clone(&session.user);
        session.users_seen = generation;
        let users = env.shared.users.users();
        let is_over = match users.get(session.user.name()) {
            Some(user) if Arc::ptr_eq(user, &session.user) => false,
            Some(user) => {
                session.user = Arc::clone(user);
                !outlives_subscriptions(user, &session.subscriptions)
            }
            None => {
                (session.user, session.authenticated) = (Arc::clone(users.default_user()), false);
                true
            }
        };
        if was_uninformed && session.user != former {
            session.authenticated = session.user.is_open();
        }
        if is_over {
            connection.closing = true;
            connection.killed |= self.has(conn_id);
        } else if Arc::ptr_eq(&session.user, users.default_user()) {
            // The default user may have lost its password since the client connected.
            session.authenticated |= session.user.is_open();
        }
    }
}
