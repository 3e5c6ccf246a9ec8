//! What a script may call, and its keyless commands; shared by inline scripts and those in transactions.

use crate::admit::{self, Entrance, NodeView, NotAdmitted, Source};
use crate::base::Published;
use crate::execute::{NodeHost, Prepared};
use crate::transaction::multi::is_publish;
use crate::transaction::publication::add_message;
use crate::users::script_caller::Caller;
use commands::acl::{Refused, User};
use commands::session::{Session, SessionCtx};
use commands::{Args, Command, ConnectionOp, FindError, Flags, Run};
use protocol::Reply;
use scripting::Refusal;
use std::sync::Arc;

/// A message waits for the commit, and then passes through links and the outputs of subscribers.
const MESSAGE_COPIES: u64 = 8;
/// With the largest message on top of this, all still fit into one record and one frame.
const MESSAGES_BYTES_MAX: usize = 1 << 30;
const TOO_MANY_MESSAGES: &str = "ERR one script or transaction cannot publish more than 1 GB of messages";

/// The limits of one run.
pub(crate) struct Rules {
    /// The user that it runs as; `None` if unrestricted.
    pub(crate) caller: Option<Caller>,
    is_read_only: bool,
    /// It may add data at `maxmemory`.
    allows_full: bool,
    /// The node was at `maxmemory` when it began.
    is_full: bool,
    /// It has called a command that writes.
    pub(crate) has_written: bool,
}

impl Rules {
    pub(crate) fn new(prepared: &Prepared<'_>, caller: Option<Caller>, is_full: bool) -> Rules {
        let is_read_only = prepared.is_read_only;
        let allows_full = prepared.code.allows_full();
        Rules { caller, is_read_only, allows_full, is_full, has_written: false }
    }

    /// Looks up the command and checks it (Redis's `scriptCall`). ACL denials are added to `refused`.
    pub(crate) fn find(
        &self,
        node: NodeView<'_>,
        db: u8,
        args: Args<'_>,
        refused: &mut Vec<Refused>,
    ) -> Result<&'static Command, String> {
        let command = commands::find(args).map_err(|error| match error {
            FindError::Arity(_) | FindError::Uneven(_) => Refusal::WrongArity.text(),
            _ => Refusal::UnknownCommand.text(),
        })?;
        self.check(node, db, command, args, refused)
    }

    /// Like [`Rules::find`], for a command that has been looked up.
    pub(crate) fn check(
        &self,
        node: NodeView<'_>,
        db: u8,
        command: &'static Command,
        args: Args<'_>,
        refused: &mut Vec<Refused>,
    ) -> Result<&'static Command, String> {
        let entrance = Entrance::Script {
            client: self.caller.as_ref().map_or("", |caller| &caller.client),
            is_read_only: self.is_read_only,
            ignores_memory: self.allows_full || self.has_written,
        };
        let source = Source { entrance, user: self.caller.as_ref().map(|caller| &*caller.user), db };
        match admit::check(node, source, command, args, || self.is_full) {
            Ok(()) => Ok(command),
            Err(NotAdmitted::Rejected { error, denial }) => {
                refused.extend(denial.map(|entry| *entry));
                Err(error)
            }
            Err(NotAdmitted::Wait) => unreachable!("only new requests wait for admission"),
        }
    }

    /// Whether this command is refused at `maxmemory`; never once the script has written.
    pub(crate) fn needs_room(&self, command: &Command) -> bool {
        command.flags.has(Flags::DENYOOM) && !self.allows_full && !self.has_written
    }

    /// Runs a keyless command against the node, or against the script's own session.
    pub(crate) fn ask_node(
        &self,
        host: &mut NodeHost<'_>,
        db: &mut u8,
        published: &mut Published,
        command: &Command,
        args: Args<'_>,
        reply: &mut Reply<'_>,
    ) {
        match command.run {
            Run::Session(run) => {
                let user = self.caller.as_ref().map(|caller| Arc::clone(&caller.user));
                let user = user.unwrap_or_else(|| Arc::new(User::unrestricted()));
                let mut session = Session::new(0, String::new(), String::new(), host.now, user);
                (session.db, session.version) = (*db, reply.version());
                run(&mut SessionCtx { session: &mut session, host }, args, reply);
                *db = session.db;
            }
            Run::Nodes { .. } if !is_publish(command) => host.run_for_all_nodes(command, args, reply),
            Run::Nodes { .. } => match published.as_bytes().len() {
                bytes if bytes > MESSAGES_BYTES_MAX => reply.error(TOO_MANY_MESSAGES),
                bytes if !host.shared.memory.usage.may_keep_for_commit(bytes as u64, MESSAGE_COPIES) => {
                    reply.error(commands::error::NO_ROOM);
                }
                _ => add_message(host.shared, command, args, published, reply),
            },
            // A script can neither wait nor ask other nodes.
            Run::Connection(op @ (ConnectionOp::Wait | ConnectionOp::WaitAof)) => {
                match host.shared.durability.parse_wait(op, args) {
                    Ok((wanted, _)) => wanted.reply(
                        host.shared.durability.confirmed_for_certain(&host.shared.node, wanted),
                        reply,
                    ),
                    Err(error) => reply.error(&error),
                }
            }
            _ => reply.error(Refusal::NotFromScript.text()),
        }
    }
}
