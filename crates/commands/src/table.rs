//! The command table: what a row says about a command.
//!
//! Every family's file holds its rows next to their functions; [`crate::lookup`] joins them into one table.
//! What other servers keep in several places (routing, ACL checks, keyspace events, COMMAND INFO and DOCS,
//! the documentation) is derived from the row. Subcommands are rows of their container.

mod arity;
mod placement;

pub use crate::acl::Permission;
pub use crate::cross_shard::{CrossShard, ListEnds};
pub use crate::events::EventRule;
pub use crate::families::{Categories, Group};
pub use crate::flags::{Flags, KeyFlags, Properties};
use crate::host::Host;
pub use crate::key_specs::{Find, KeyIter, KeySpec, Keys};
use crate::key_specs::{SPECS_MAX, range_end};
pub use crate::lookup::{FindError, all, count, find, find_row, lookup, lookup_subcommand, table};
use crate::session::SessionCtx;
use crate::{Args, Gather, ReadCtx, WriteCtx};
use effect::Kind;
use protocol::Reply;
use std::fmt;
use std::time::Duration;

/// Runs a command that only reads.
pub type ReadFn = fn(&mut ReadCtx<'_>, Args<'_>, &mut Reply<'_>);
/// Runs a command that may write.
pub type WriteFn = fn(&mut WriteCtx<'_>, Args<'_>, &mut Reply<'_>);
/// Runs one partition's part of a command over all partitions.
pub type PartitionFn = fn(&mut WriteCtx<'_>, Args<'_>, &mut Gather);
/// Runs one node's part of a command over all nodes.
pub type NodeFn = fn(&mut dyn Host, Args<'_>, &mut Reply<'_>);
/// Works out a change on which the cluster then agrees; an error is the whole error reply.
pub type PlanFn = fn(&dyn Host, Args<'_>) -> Result<crate::agree::Plan, String>;
/// Runs a command of the session.
pub type SessionFn = fn(&mut SessionCtx<'_>, Args<'_>, &mut Reply<'_>);
/// Refuses wrong arguments before anything runs; the text is the whole error reply.
pub type ValidateFn = fn(Args<'_>) -> Result<(), String>;

/// One row of the table.
// The fields that every request reads come first, and `repr(C)` keeps them together.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct Command {
    /// Full name in lower case; a subcommand's is `container|subcommand`.
    pub name: &'static str,
    /// Number of arguments, the name included; negative: at least that many. As in Redis, a subcommand counts
    /// its container.
    pub arity: i32,
    /// As COMMAND INFO prints them.
    pub flags: Flags,
    /// Where the keys are.
    pub keys: Keys,
    /// What runs, and what it may touch.
    pub run: Run,
    /// The shortcut that it may take.
    pub shortcut: Shortcut,
    /// Rows of its subcommands.
    pub subcommands: &'static [Command],
    /// What the server must know besides the flags.
    pub properties: Properties,
    /// Group in COMMAND DOCS.
    pub group: Group,
    /// Categories that the flags do not imply; see [`Command::acl`].
    pub categories: Categories,
    /// The ACL permissions that its arguments need.
    pub permission: Permission,
    /// Whether the argument at an index is, or may be, a secret that must not be logged.
    pub is_secret: fn(Args<'_>, usize) -> bool,
    /// How certain it is that it stores its arguments.
    pub stores: fn(Args<'_>) -> Stores,
    /// Where a value that it stores comes from.
    pub value_from: ValueFrom,
    /// Its keyspace events.
    pub event: EventRule,
    /// How it runs when its keys have several primaries.
    pub cross_shard: CrossShard,
    /// Whether the previous release lacks this command, or an option among these arguments. Such a call is
    /// refused until every member is upgraded. Rows lose it when the next feature level is opened.
    pub is_new: fn(Args<'_>) -> bool,
    /// First version of Redis that has it.
    pub since: &'static str,
    /// Cost in COMMAND DOCS.
    pub complexity: &'static str,
    /// One line on what it does.
    pub summary: &'static str,
    /// Command tips of COMMAND INFO.
    pub tips: &'static [&'static str],
}

/// How a command may run with less work than on the general path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shortcut {
    /// It takes the general path.
    None,
    /// In a batch that shares one lock, clock reading and statistics update. For a command with one key, in
    /// argument 1, that takes about constant time with the usual few arguments.
    Batch,
    /// As `Batch`, if it is given only one key.
    BatchWithOneKey,
    /// In a batch, by [`crate::fast_op::get`].
    Get,
    /// In a batch; without options, by [`crate::fast_op::set`].
    Set,
    /// In a batch, by [`crate::fast_op::get_many`]: every argument after the name is a key.
    GetMany,
    /// Without an argument it is answered with PONG.
    Ping,
}

/// What a command may touch, and the function that does it.
#[derive(Clone, Copy)]
pub enum Run {
    /// Reads keys of one primary.
    Read(ReadFn),
    /// Writes keys of one primary.
    Write(WriteFn),
    /// Spans primaries: the receiving node splits the arguments by primary, each primary runs `local` on its
    /// share, and the replies are merged.
    Fanout {
        /// A `Read` or `Write` that is right on any subset of the keys.
        local: &'static Run,
        /// Arguments per key: 1 (MGET, DEL) or 2 (MSET). [`find`] refuses an incomplete group.
        group: u8,
        /// How the replies become one.
        merge: Merge,
    },
    /// Blocks until there is data: see [`Blocking`].
    Blocking(&'static Blocking),
    /// Runs a script on keys of one primary; the node has the engine.
    Script(Scripted),
    /// Runs in each partition, locking one at a time; results are merged over partitions and nodes.
    Partitions {
        /// One partition's part.
        local: PartitionFn,
        /// How the parts become one.
        merge: Merge,
        /// Refuses wrong arguments before anything runs.
        validate: ValidateFn,
    },
    /// SCAN: the cursor names the partition. The node drives it through [`crate::generic::scan`].
    Scan,
    /// Every node runs it; the replies are merged.
    Nodes {
        /// One node's part.
        local: NodeFn,
        /// How the replies become one.
        merge: Merge,
    },
    /// Changes the cluster's users or libraries: the receiving node plans, and all nodes apply the plan.
    Agree(PlanFn),
    /// A command on search indexes, which the node drives.
    Search(SearchOp),
    /// Touches only the session and, through the host, the node.
    Session(SessionFn),
    /// The connection itself handles it.
    Connection(ConnectionOp),
    /// Only a container of subcommands; [`find`] never yields it.
    Container,
}

impl Run {
    /// Whether it runs on partitions, and is no script.
    pub fn is_keyed(&self) -> bool {
        matches!(self, Run::Read(_) | Run::Write(_) | Run::Fanout { .. } | Run::Blocking(_))
            || self.is_everywhere()
    }

    /// Whether it needs every partition there is.
    pub fn is_everywhere(&self) -> bool {
        matches!(self, Run::Partitions { .. } | Run::Scan)
    }
}

/// A command that needs the connection's state, and so is implemented by the node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "each variant is the command of that name")]
pub enum ConnectionOp {
    Multi,
    Exec,
    Discard,
    Watch,
    Unwatch,
    Wait,
    WaitAof,
    Monitor,
    Sync,
    /// PSYNC.
    Psync,
}

/// A command on search indexes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "each variant is the command of that name")]
pub enum SearchOp {
    Create,
    Drop,
    List,
    Info,
    Search,
    Aggregate,
    Hybrid,
    TagValues,
    Explain,
    ExplainLines,
    Alter,
    AliasAdd,
    AliasUpdate,
    AliasDelete,
    AliasList,
    CursorRead,
    CursorDelete,
}

/// How a script is given.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scripted {
    /// EVAL: the script itself.
    Eval,
    /// EVALSHA: its digest.
    EvalSha,
    /// EVAL_RO.
    EvalReadOnly,
    /// EVALSHA_RO.
    EvalShaReadOnly,
    /// FCALL: a function of a library, by its name.
    Call,
    /// FCALL_RO.
    CallReadOnly,
}

impl Scripted {
    /// Whether the script is given by its digest rather than its body.
    pub fn is_by_digest(self) -> bool {
        matches!(self, Scripted::EvalSha | Scripted::EvalShaReadOnly)
    }

    /// Whether it is a function of a library instead of a script.
    pub fn is_function(self) -> bool {
        matches!(self, Scripted::Call | Scripted::CallReadOnly)
    }

    /// Whether it must not write.
    pub fn is_read_only(self) -> bool {
        matches!(self, Scripted::EvalReadOnly | Scripted::EvalShaReadOnly | Scripted::CallReadOnly)
    }
}

/// A blocking command.
///
/// An attempt that finds nothing writes no reply and changes nothing. The client then blocks until a key is
/// ready or the timeout passes, unless a transaction or the arguments forbid blocking.
#[derive(Clone, Copy)]
pub struct Blocking {
    /// One attempt, `Read` or `Write`, which writes no reply where there is nothing.
    pub attempt: Run,
    /// How long it may wait; the error is the whole error reply.
    pub wait: fn(Args<'_>) -> Result<Wait, String>,
    /// Whether an attempt would probably find something.
    pub ready: fn(&mut ReadCtx<'_>, Args<'_>) -> bool,
    /// Writes the reply for no data; the flag says whether the client had blocked.
    pub nothing: fn(&mut Reply<'_>, bool),
    /// The arguments of the same command on some of its keys, given by their positions; `None` if all keys
    /// must be at one primary.
    pub on_some: Option<OnSomeFn>,
    /// A check of single keys that runs before the first attempt.
    pub key_lookup: Option<KeyLookup>,
    /// What an attempt takes, if it removes what it finds: one element then serves one client only.
    pub takes: Option<fn(Args<'_>) -> Take>,
    /// The consumer group that it reads for: an entry serves one client of each group.
    pub group: Option<GroupFn>,
    /// The type it waits for; a key of another type does not wake it. `None` if any type must.
    pub kind: Option<Kind>,
    /// For one that waits for a cache fill: whether it takes the next token if the lease ends without one.
    pub wants_token: Option<fn(Args<'_>) -> bool>,
}

/// What a blocking command removes from a key.
#[derive(Clone, Copy, Debug)]
pub struct Take {
    /// The most elements that it takes.
    pub count: usize,
    /// The property of the commands that only add elements behind those, if there are such commands.
    pub pushes_behind: Option<Properties>,
}

/// XREAD's id for "the last entry when the command started".
pub const BY_NOW: &[u8] = b"$";

/// A look-up that a blocking command does once for its keys, before its first attempt.
#[derive(Clone, Copy)]
pub struct KeyLookup {
    /// Whether it is needed, given the key's id argument and whether the keys have several primaries.
    pub is_needed: fn(&[u8], bool) -> bool,
    /// Writes the id to use for each key, as consecutive bulk strings, or an error that ends the command.
    /// Nodes of release 0.1.0 answer for the first key only.
    pub find: ReadFn,
}

/// See [`Blocking::on_some`].
pub type OnSomeFn = fn(Args<'_>, &[usize]) -> Vec<Vec<u8>>;

/// See [`Blocking::group`].
pub type GroupFn = fn(Args<'_>) -> Consuming<'_>;

/// What a stream consumer waits for.
#[derive(Clone, Copy, Default, Debug)]
pub struct Consuming<'a> {
    /// The name of its group.
    pub group: &'a [u8],
    /// Besides new entries, it takes pending ones that have been idle for this many milliseconds.
    pub claim: Option<u64>,
}

/// Whether a command stores its arguments. Keys are evicted in advance only for a value that is sure to stay.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stores {
    /// Only running it tells.
    Perhaps,
    /// Yes, if its key is missing or has the right type.
    UnlessWrongType,
    /// Yes, whatever its keys hold.
    Always,
}

/// Where a value that a command stores comes from. One that comes from keys may be far larger than the request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ValueFrom {
    /// Its arguments, if it stores any.
    Arguments,
    /// Its first key, whose value it passes on without looking at it.
    FirstKey,
    /// It computes the value from its keys.
    Keys,
}

/// How long a command may wait for data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wait {
    /// Not at all.
    No,
    /// For this duration.
    For(Duration),
    /// Forever.
    Forever,
}

/// How partial replies or gathered parts become one reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Merge {
    /// Integers are added up.
    Sum,
    /// `OK` if every part is.
    Ok,
    /// Array elements go back to the order of the arguments.
    PerKey,
    /// Arrays are joined.
    Concat,
    /// Arrays are joined and duplicates dropped.
    Union,
    /// Arrays of name, number, name, number: numbers of equal names are added up.
    SumPairs,
    /// Like `SumPairs` for any names, sorted by descending number and cut to this many pairs.
    Greatest(usize),
    /// The reports of `HOTKEYS GET` become one.
    HotKeys,
    /// One of the parts that are not null, at random.
    AnyOne,
}

impl Command {
    /// A row that says nothing yet: what the rows of a family start from.
    pub(crate) const BLANK: Command = Command {
        name: "",
        arity: 0,
        flags: Flags::NONE,
        keys: Keys::NONE,
        categories: Categories::NONE,
        group: Group::Generic,
        since: "",
        complexity: "",
        summary: "",
        tips: &[],
        subcommands: &[],
        run: Run::Container,
        shortcut: Shortcut::None,
        properties: Properties::NONE,
        permission: Permission::Keys,
        is_secret: |_, _| false,
        stores: |_| Stores::Perhaps,
        value_from: ValueFrom::Arguments,
        event: EventRule::OWN,
        cross_shard: CrossShard::Copies,
        is_new: |_| false,
    };

    /// The row of a container's HELP, with the group and categories of this row.
    pub(crate) const fn help(self, name: &'static str, since: &'static str, run: SessionFn) -> Command {
        Command {
            name,
            arity: 2,
            flags: Flags::LOADING.with(Flags::STALE),
            since,
            complexity: "O(1)",
            summary: "Returns helpful text about the different subcommands.",
            tips: &[],
            run: Run::Session(run),
            ..self
        }
    }

    /// Whether this is the given connection command.
    #[inline]
    pub fn is(&self, op: ConnectionOp) -> bool {
        matches!(self.run, Run::Connection(own) if own == op)
    }

    /// Whether the row has all of these properties.
    #[inline]
    pub const fn has(&self, properties: Properties) -> bool {
        self.properties.has(properties)
    }

    /// The name without its container's.
    pub fn short_name(&self) -> &'static str {
        self.name.split_once('|').map_or(self.name, |(_, short)| short)
    }

    /// Every ACL category: the row's own and those that its flags imply, by the rule of Redis's
    /// `setImplicitACLCategories`: a script that only reads is no read.
    pub fn acl(&self) -> Categories {
        let is_script = self.categories.has(Categories::SCRIPTING);
        let flags = if is_script { self.flags.without(Flags::READONLY) } else { self.flags };
        self.categories.with(flags.categories())
    }

    /// The indices of the keys among `args`, in order.
    #[inline]
    pub fn key_positions(&self, args: Args<'_>) -> KeyIter {
        self.key_positions_among(args.len(), |index| args.get(index))
    }

    /// The indices of the keys among `argc` arguments, in order.
    #[inline]
    pub fn key_positions_among<'w>(&self, argc: usize, arg: impl Fn(usize) -> Option<&'w [u8]>) -> KeyIter {
        let mut keys = KeyIter { ranges: [(0, 0, 1); SPECS_MAX], left: 0, at: 0 };
        // The specification of a cursor is for clients; a scan reaches beyond that slot.
        if matches!(self.run, Run::Scan) {
            return keys;
        }
        if let [KeySpec { first, find: Find::Range { last, step }, .. }] = self.keys.0 {
            keys.ranges[0] = (*first as usize, range_end(*last, argc), *step as usize);
            keys.left = 1;
            return keys;
        }
        for (range, spec) in keys.ranges.iter_mut().zip(self.keys.0) {
            *range = spec.resolve(argc, &arg);
            keys.left += 1;
        }
        keys
    }

    /// Whether it can wake a blocked client or reach a subscriber.
    #[inline]
    pub fn notifies(&self) -> bool {
        match self.group {
            Group::List | Group::SortedSet | Group::Geo => self.flags.has(Flags::DENYOOM),
            Group::Stream => self.flags.has(Flags::WRITE),
            Group::Generic => self.flags.has(Flags::DENYOOM) || self.has(Properties::WAKES_CLIENTS),
            Group::PubSub => self.flags.has(Flags::MAY_REPLICATE),
            _ => self.has(Properties::WAKES_CLIENTS),
        }
    }

    /// Whether it may look at keys that follow from the content of others.
    pub fn derives_keys(&self) -> bool {
        self.keys.0.iter().any(|spec| spec.find == Find::Nowhere)
    }

    /// Whether it does so with these arguments.
    #[inline]
    pub fn derives_keys_from(&self, args: Args<'_>) -> bool {
        self.derives_keys() && crate::generic::sort::derives_keys(args)
    }

    /// The indices of the keys among `args` with the flags of the specification that names each; what is only
    /// routed like a key is left out.
    pub fn keys_with_flags<'w>(&self, args: Args<'w>) -> impl Iterator<Item = (usize, KeyFlags)> + use<'w> {
        let keys = self.keys.0.iter().filter(|spec| !spec.flags.has(KeyFlags::NOT_KEY));
        keys.flat_map(move |spec| {
            let (first, end, step) = spec.resolve(args.len(), &|index| args.get(index));
            (first..end).step_by(step.max(1)).map(|index| (index, spec.flags))
        })
    }

    /// This row with only the keys that it blocks on: BLMOVE does not block on its destination.
    pub fn awaited(&self) -> Command {
        Command { keys: Keys(self.keys.0.get(..1).unwrap_or_default()), ..*self }
    }

    /// Whether every call has one key, in argument 1, and may run in a batch.
    #[inline]
    pub fn is_single_key_fast(&self) -> bool {
        matches!(self.shortcut, Shortcut::Batch | Shortcut::Get | Shortcut::Set)
    }

    /// The shortcut that a call with this many arguments may take; never [`Shortcut::BatchWithOneKey`].
    #[inline]
    pub fn shortcut_for(&self, argc: usize) -> Shortcut {
        match self.shortcut {
            Shortcut::Set if argc != 3 => Shortcut::Batch,
            Shortcut::Ping if argc != 1 => Shortcut::None,
            Shortcut::BatchWithOneKey if argc == 2 => Shortcut::Batch,
            Shortcut::BatchWithOneKey => Shortcut::None,
            shortcut => shortcut,
        }
    }

    /// Whether these arguments allow it to block, or are wrong about that.
    #[inline]
    pub fn may_block(&self, args: Args<'_>) -> bool {
        matches!(self.run, Run::Blocking(blocking) if (blocking.wait)(args) != Ok(Wait::No))
    }

    /// Whether the number of arguments is right.
    #[inline]
    pub fn accepts(&self, argc: usize) -> bool {
        let wanted = self.arity.unsigned_abs() as usize;
        if self.arity < 0 { argc >= wanted } else { argc == wanted }
    }

    /// Place of this row among all rows, subcommands included: for statistics kept in an array of [`count`].
    ///
    /// # Panics
    /// If the row does not come from [`find`], [`lookup`] or [`all`].
    #[inline]
    pub fn index(&self) -> usize {
        crate::lookup::index_of(self)
    }
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Command({})", self.name)
    }
}
