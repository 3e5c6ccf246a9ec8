//! The restricted user of a script follows the script's arguments, in a request and in a MULTI.

use crate::base::Argv;
use crate::users::script_caller::CallerDescription;
use crate::wire::message::decode::text_of;
use std::sync::Arc;

/// How many arguments it takes.
pub(crate) const ARGUMENTS: usize = 3;

pub(crate) fn encode(caller: &CallerDescription, out: &mut Argv) {
    out.push(&caller.user);
    out.push(&caller.permissions);
    out.push(caller.client.as_bytes());
}

/// The script's own arguments, and its caller.
pub(crate) fn split_off<'a>(arguments: &'a [&'a [u8]]) -> Option<(&'a [&'a [u8]], Arc<CallerDescription>)> {
    let (own, [user, permissions, client]) = arguments.split_last_chunk::<ARGUMENTS>()?;
    let caller = CallerDescription {
        user: user.to_vec(),
        permissions: permissions.to_vec(),
        client: text_of(client)?,
    };
    Some((own, Arc::new(caller)))
}
