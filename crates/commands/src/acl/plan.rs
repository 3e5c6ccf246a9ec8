//! User changes: rules become whole user descriptions, which the cluster agrees on (see [`crate::agree`]).

use super::user::{DEFAULT_USER, User};
use super::users::Users;
use crate::Args;
use crate::agree::{Answer, Change, Entries, Plan, Subject};
use crate::host::Host;

const NO_FILE: &str = "ERR This Redis instance is not configured to use an ACL file. You may want to specify users via the \
     ACL SETUSER command and then issue a CONFIG REWRITE (assuming you have a Redis configuration file set) in order to \
     store users in the Redis configuration.";
const NOT_SAVED: &str =
    "ERR There was an error trying to save the ACLs. Please check the server logs for more information";

fn plan(replaces: bool, entries: Entries, answer: Answer) -> Plan {
    Plan { change: Change { subject: Subject::Users, replaces, entries }, answer, store: None }
}

/// `ACL SETUSER name [rule ...]`.
pub(super) fn set_user(host: &dyn Host, args: Args<'_>) -> Result<Plan, String> {
    let user = host.users().changed(args.at(2), args.tail(3), host.all_channels_by_default())?;
    Ok(plan(false, vec![(user.name().to_vec(), Some(user.rules()))], Answer::Ok))
}

/// `ACL DELUSER name [name ...]`: all of them or, if one is the default user, none.
pub(super) fn delete_users(host: &dyn Host, args: Args<'_>) -> Result<Plan, String> {
    if args.tail(2).contains(&DEFAULT_USER) {
        return Err("ERR The 'default' user cannot be removed".to_owned());
    }
    let mut left: Users = (*host.users()).clone();
    let gone = args.tail(2).iter().filter(|name| left.remove(name));
    let gone: Entries = gone.map(|name| (name.to_vec(), None)).collect();
    let count = Answer::Count(gone.len() as i64);
    Ok(plan(false, gone, count))
}

/// `ACL LOAD`: the users of this node's file become the users of the cluster.
pub(super) fn load(host: &dyn Host, _: Args<'_>) -> Result<Plan, String> {
    let path = host.users_file().ok_or_else(|| NO_FILE.to_owned())?;
    let text = host
        .read_users()
        .map_err(|error| format!("ERR Error loading ACLs, opening file '{path}': {error}"))?;
    let users = Users::from_file(&path, &text, host.all_channels_by_default())
        .map_err(|error| format!("ERR {error}"))?;
    let described = |user: &std::sync::Arc<User>| (user.name().to_vec(), Some(user.rules()));
    Ok(plan(true, users.iter().map(described).collect(), Answer::Ok))
}

/// `ACL SAVE`: writes the users to this node's ACL file.
pub(super) fn save(host: &mut dyn Host) -> Result<(), String> {
    if host.users_file().is_none() {
        return Err(NO_FILE.to_owned());
    }
    let text = host.users().to_file();
    host.save_users(&text).map_err(|_logged| NOT_SAVED.to_owned())
}
