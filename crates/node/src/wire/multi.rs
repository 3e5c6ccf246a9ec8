//! One command among the arguments of a MULTI: a header, its arguments, and its caller if it has one.
//!
//! The header is `database u8 | has a caller u8 | count u64`; the count includes the caller's arguments.

use crate::base::Argv;
use crate::users;
use crate::users::script_caller::CallerDescription;
use crate::wire::message::decode::u64_of;
use commands::{Args, Command, FindError};
use std::sync::Arc;

/// A decoded command.
pub(crate) struct WireCommand<'a> {
    pub(crate) db: u8,
    pub(crate) argv: &'a [&'a [u8]],
    /// The user of a script, if that user is restricted.
    pub(crate) caller: Option<Arc<CallerDescription>>,
    /// The command that its arguments name.
    pub(crate) command: Result<&'static Command, FindError>,
}

impl<'a> WireCommand<'a> {
    #[inline]
    pub(crate) fn encode(db: u8, args: Args<'_>, caller: Option<&CallerDescription>, out: &mut Argv) {
        let count = args.len() + caller.map_or(0, |_| users::wire::ARGUMENTS);
        let mut header = [db, u8::from(caller.is_some()), 0, 0, 0, 0, 0, 0, 0, 0];
        header[2..].copy_from_slice(&(count as u64).to_le_bytes());
        out.push(&header);
        args.as_slice().iter().for_each(|argument| out.push(argument));
        if let Some(caller) = caller {
            users::wire::encode(caller, out);
        }
    }

    /// Takes the next command off `rest`; `None` if it is malformed.
    #[inline]
    pub(crate) fn decode(rest: &mut &'a [&'a [u8]]) -> Option<WireCommand<'a>> {
        let ([db, has_caller], count) = rest.split_off_first()?.split_first_chunk()?;
        let arguments = rest.split_off(..usize::try_from(u64_of(count)?).ok()?)?;
        let (argv, caller) = match has_caller {
            0 => (arguments, None),
            _ => users::wire::split_off(arguments).map(|(own, caller)| (own, Some(caller)))?,
        };
        (!argv.is_empty()).then(|| WireCommand {
            db: *db,
            argv,
            caller,
            command: commands::find(Args::new(argv)),
        })
    }
}
