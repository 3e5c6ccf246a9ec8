//! A command as it waits or travels to another node: its arguments, and how to run it.

use crate::base::argv::ArgvBytes;
use crate::base::{Argv, ArgvIter};
use crate::users::script_caller::CallerDescription;
use crate::wire::Route;
use commands::table::lookup;
use commands::{Args, Command};
use protocol::Version;
use scripting::Script;
use std::sync::Arc;
use stdx::PartitionId;

/// How a command runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Scope {
    /// On keys of the routed partitions.
    Keys,
    /// A command over partitions, on exactly the routed ones.
    Partitions,
    /// Like `Partitions`, for the first of an invalidation's passes: [`crate::partition::running_invalidations`].
    FirstPass,
    /// Like `Partitions`, for a pass that only looks for keys with the tags: [`crate::execute::tag_search`].
    TagSearch,
    /// This node's part of a command over all nodes.
    Node,
    /// The watched keys and commands of a MULTI: the arguments are [`crate::transaction::multi::WirePlan`].
    Multi,
    /// Registration of watched keys.
    Watch,
    /// One attempt of a blocking command: its reply is empty if there is no data.
    Attempt,
    /// An attempt of a client that has blocked: a key of another type counts as empty, not as an error.
    Reattempt,
    /// From level 8: like `Reattempt`, for one key, and only if that is still reserved for the client.
    Claim,
    /// The attempt at the timeout. Its empty reply, too, waits for the writes that it has seen.
    LastAttempt,
    /// A blocking command's query of its keys before its first attempt: [`commands::table::KeyLookup`].
    KeyLookup,
    /// A stale read of whatever data the node has, while there is no quorum.
    Copy,
    /// From level 9: a read of one key for an in-sync replica in the sender's zone: [`crate::worker::route::replica_reads`].
    Replica,
}

impl Scope {
    /// The row of the command table that runs, and counts, these arguments.
    pub(crate) fn command(self, args: Args<'_>) -> Option<&'static Command> {
        match self {
            Scope::Multi => lookup(b"exec"),
            _ => commands::find(args).ok(),
        }
    }

    /// Whether it runs on exactly the routed partitions.
    pub(crate) fn is_share(self) -> bool {
        matches!(self, Scope::Partitions | Scope::FirstPass | Scope::TagSearch)
    }

    /// Whether its reply is empty if there is no data.
    pub(crate) fn is_attempt(self) -> bool {
        self == Scope::Attempt || self.is_reattempt()
    }

    /// Whether its client has blocked already.
    pub(crate) fn is_reattempt(self) -> bool {
        matches!(self, Scope::Reattempt | Scope::Claim | Scope::LastAttempt)
    }

    /// Whether it is for a node, whatever it owns.
    pub(crate) fn is_for_node(self) -> bool {
        matches!(self, Scope::Node | Scope::Copy)
    }
}

/// A command with everything needed to run it later or elsewhere.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Request {
    /// How to run it.
    pub scope: Scope,
    /// Database.
    pub db: u8,
    /// Protocol version of the reply.
    pub version: Version,
    /// Whether reads touch access clocks.
    pub touch: bool,
    /// Partitions, when scope is `Partitions` (keys are routed from the arguments).
    pub partitions: Vec<PartitionId>,
    /// The arguments.
    pub argv: Argv,
    /// The user of a script, if that user is restricted.
    pub caller: Option<Arc<CallerDescription>>,
    /// The scripts that its digests name, ascending by those. They are not part of its frame: see [`crate::worker::peer::links::scripts`].
    pub scripts: Box<[Script]>,
}

impl Request {
    /// A request of this node itself, to which no client's settings apply.
    pub(crate) fn internal(scope: Scope, argv: Argv) -> Request {
        let (partitions, scripts) = Default::default();
        Request {
            scope,
            db: 0,
            version: Version::Resp2,
            touch: false,
            partitions,
            argv,
            caller: None,
            scripts,
        }
    }

    /// See [`Scope::command`].
    pub(crate) fn command(&self) -> Option<&'static Command> {
        let argv = self.argv.slices();
        self.scope.command(Args::new(&argv))
    }

    /// Borrows it as a [`RequestRef`].
    pub(crate) fn as_ref(&self) -> RequestRef<'_> {
        RequestRef {
            scope: self.scope,
            db: self.db,
            version: self.version,
            touch: self.touch,
            caller: self.caller.clone(),
            scripts: &self.scripts,
            count: self.argv.count,
            argv: &self.argv.bytes,
        }
    }
}

/// A [`Request`] whose arguments are still in their frame.
#[derive(Debug)]
pub(crate) struct RequestRef<'a> {
    pub scope: Scope,
    pub db: u8,
    pub version: Version,
    pub touch: bool,
    pub caller: Option<Arc<CallerDescription>>,
    pub scripts: &'a [Script],
    pub(super) count: u32,
    pub(super) argv: &'a [u8],
}

impl<'a> RequestRef<'a> {
    /// The arguments.
    pub(crate) fn argv(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        ArgvIter { bytes: self.argv }
    }

    /// A copy that outlives the frame, which named these routes.
    pub(crate) fn to_request(&self, routes: &[Route]) -> Request {
        let share = if self.scope.is_share() { routes } else { &[] };
        Request {
            scope: self.scope,
            db: self.db,
            version: self.version,
            touch: self.touch,
            partitions: share.iter().map(|route| route.partition).collect(),
            argv: Argv { count: self.count, bytes: ArgvBytes::from_slice(self.argv) },
            caller: self.caller.clone(),
            scripts: self.scripts.into(),
        }
    }

    /// The same request, with those scripts of its link that it may name.
    pub(crate) fn with_scripts(self, known: &'a [Script]) -> RequestRef<'a> {
        let scripts = match (self.scope, self.argv().nth(1)) {
            (Scope::Multi, _) => known,
            (Scope::Keys, Some(digest)) => Script::find(known, digest).map_or(&[][..], std::slice::from_ref),
            _ => &[],
        };
        RequestRef { scripts, ..self }
    }
}
