//! ACL checks after admission: a user may change while its commands are queued, blocked or deferred.

use crate::base::{Owner, ReplyTo, SlabId};
use crate::transaction::decode_transaction;
use crate::wire::Scope;
use crate::worker::blocked::BlockedCommands;
use crate::worker::clients::Clients;
use crate::worker::connection::{Connection, log_client_denial};
use crate::worker::env::Env;
use crate::worker::queues::Queues;
use commands::acl::{LogContext, check_command, outlives_subscriptions};
use commands::session::Selection;
use commands::{Args, Command};
use std::sync::Arc;

/// Rechecks every connection after the users have changed.
pub(crate) fn refresh_users(
    clients: &mut Clients,
    env: &Env,
    queues: &mut Queues,
    blocking: &BlockedCommands,
) {
    let generation = env.shared.users.generation();
    if std::mem::replace(&mut clients.users_seen, generation) == generation {
        return;
    }
    for key in clients.ids() {
        let Some(mut connection) = clients.take(key) else { continue };
        refresh_user(blocking, env, key, &mut connection);
        let closes = connection.closing;
        clients.put_back(key, connection);
        if closes {
            clients.queue_flush(env, queues, key);
        }
    }
}

/// The error for a blocked or deferred command that its user may no longer run, or whose store is gone.
pub(crate) fn refusal_of_waiting(
    clients: &Clients,
    env: &Env,
    reply_to: ReplyTo,
    db: u8,
    command: &Command,
    args: Args<'_>,
) -> Option<String> {
    let Owner::Connection(key) = reply_to.owner else { return None };
    // A connection that is being processed was checked a moment ago.
    let connection = clients.get(key)?;
    let session = &connection.session;
    if session.selection == Selection::Dropped && session.db == db && command.uses_database() {
        return Some(commands::stores::DROPPED.to_owned());
    }
    let users = env.shared.users.users();
    let user = users.get(connection.session.user.name())?;
    let denial = commands::acl::check_command(user, db, command, args).err()?;
    log_client_denial(env, connection, &denial, LogContext::Toplevel);
    Some(denial.error(user))
}

/// Like `refusal_of_waiting` for a deferred request, including the commands of a transaction.
pub(crate) fn refusal_of_deferred(
    clients: &Clients,
    env: &Env,
    reply_to: ReplyTo,
    scope: Scope,
    db: u8,
    command: &Command,
    args: Args<'_>,
) -> Option<String> {
    if scope != Scope::Multi {
        return refusal_of_waiting(clients, env, reply_to, db, command, args);
    }
    let queued = decode_transaction(args)?.commands;
    queued.iter().find_map(|queued| {
        refusal_of_waiting(
            clients,
            env,
            reply_to,
            queued.db,
            queued.command.as_ref().ok()?,
            Args::new(queued.argv),
        )
    })
}

/// Picks up changes to a connection's user. If the user was deleted, or may no longer access a subscribed
/// channel, the connection closes after its pending replies.
pub(crate) fn refresh_user(
    blocking: &BlockedCommands,
    env: &Env,
    conn_id: SlabId,
    connection: &mut Connection,
) {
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
        connection.killed |= blocking.has(conn_id);
    } else if Arc::ptr_eq(&session.user, users.default_user()) {
        // The default user may have lost its password since the client connected.
        session.authenticated |= session.user.is_open();
    }
}

/// The error of a queued command that its client's user may no longer run.
#[inline]
pub(crate) fn refusal_in_exec(
    env: &Env,
    connection: &Connection,
    db: u8,
    command: &Command,
    args: Args<'_>,
) -> Option<String> {
    let denial = check_command(&connection.session.user, db, command, args).err()?;
    log_client_denial(env, connection, &denial, LogContext::Multi);
    Some(denial.error_in_exec())
}
