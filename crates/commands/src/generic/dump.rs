//! DUMP and RESTORE, in Redis's RDB format (see [`super::payload`]), so keys can move to and from Redis.

use super::ROW;
use crate::attributes::AttributeOptions;
use crate::error::{CommandError, Outcome, answer, integer};
use crate::string::signed;
use crate::table::{Categories, Find, KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Properties, ReadCtx, Run, WriteCtx, filter};
use protocol::Reply;
use rdb::{PayloadError, Restored};
use stdx::Wall;
use store::{Filter, Use, ValueRef};

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "dump",
        arity: 2,
        flags: Flags::READONLY,
        keys: Keys(&[KeySpec::at(1, KeyFlags::RO.with(KeyFlags::ACCESS))]),
        since: "2.6.0",
        complexity: "O(1) to access the key and additional O(N*M) to serialize it, where N is the \
            number of Redis objects composing the value and M their average size. For small string \
            values the time complexity is thus O(1)+O(1*M) where M is small, so simply O(1).",
        summary: "Returns a serialized representation of the value stored at a key.",
        tips: &["nondeterministic_output"],
        run: Run::Read(dump),
        ..ROW
    },
    Command {
        name: "migrate",
        arity: -6,
        flags: Flags::WRITE.with(Flags::MOVABLE_KEYS),
        keys: Keys(&[
            KeySpec::at(3, MOVED),
            KeySpec {
                first: 2,
                find: Find::Closing { arg: "KEYS" },
                flags: MOVED.with(KeyFlags::INCOMPLETE),
                notes: "",
            },
        ]),
        categories: Categories::KEYSPACE.with(Categories::DANGEROUS),
        since: "2.6.0",
        complexity: "This command actually executes a DUMP+DEL in the source instance, and a RESTORE in the target \
            instance. See the pages of these commands for time complexity. Also an O(N) data transfer between the two \
            instances is performed.",
        summary: "Atomically transfers a key from one instance to another.",
        tips: &["nondeterministic_output"],
        properties: Properties::KEY_OR_KEY_LIST,
        is_secret: crate::secrets::in_migrate,
        run: Run::Session(|_, _, reply| reply.error(NO_MIGRATE)),
        ..ROW
    },
    Command {
        name: "restore",
        arity: -4,
        flags: Flags::WRITE.with(Flags::DENYOOM),
        keys: Keys(&[KeySpec::at(1, KeyFlags::OW.with(KeyFlags::UPDATE))]),
        categories: Categories::KEYSPACE.with(Categories::DANGEROUS),
        since: "2.6.0",
        complexity: RESTORE_COST,
        summary: "Creates a key from the serialized representation of a value.",
        run: Run::Write(restore),
        ..ROW
    },
    Command {
        name: "restore-asking",
        arity: -4,
        flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::ASKING),
        keys: Keys(&[KeySpec::at(1, KeyFlags::OW.with(KeyFlags::UPDATE))]),
        categories: Categories::KEYSPACE.with(Categories::DANGEROUS),
        since: "3.0.0",
        complexity: RESTORE_COST,
        summary: "An internal command for migrating keys in a cluster.",
        run: Run::Write(restore),
        ..ROW
    },
];

/// What MIGRATE would do to its keys.
const MOVED: KeyFlags = KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::DELETE);
const RESTORE_COST: &str = "O(1) to create the new key and additional O(N*M) to reconstruct the serialized \
    value, where N is the number of Redis objects composing the value and M their average size. \
    For small string values the time complexity is thus O(1)+O(1*M) where M is small, so simply \
    O(1). However for sorted set values the complexity is O(N*M*log(N)) because inserting \
    values into sorted sets is O(log(N)).";
const NO_MIGRATE: &str = "ERR MIGRATE is not supported: partitions move by themselves when nodes join or leave, and \
    DUMP and RESTORE carry a key to another server.";

fn dump(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = dump_value(ctx, args.at(1), reply);
    answer(outcome, reply);
}

fn dump_value(ctx: &mut ReadCtx<'_>, key: &[u8], reply: &mut Reply<'_>) -> Outcome<()> {
    match ctx.get(key) {
        None => reply.null(),
        Some(entry) => reply.bulk_owned(dumped(entry.value())?),
    }
    Ok(())
}

/// The payload of a value.
/// Fails if the value is a partly loaded filter.
pub(crate) fn dumped(value: ValueRef<'_>) -> Outcome<Vec<u8>> {
    if matches!(value, ValueRef::Filter(Filter::Loading(_))) {
        return Err(filter::LOADING);
    }
    rdb::dump(value).ok_or(CommandError::WrongType)
}

/// The options of RESTORE.
#[derive(Default)]
struct Options<'a> {
    attributes: AttributeOptions<'a>,
    replace: bool,
    absolute: bool,
    used: Option<Use>,
}

impl Options<'_> {
    fn parse(args: Args<'_>) -> Outcome<Options<'_>> {
        let mut options = Options::default();
        let mut argv = args.tail(4).iter();
        while let Some(arg) = argv.next() {
            if arg.eq_ignore_ascii_case(b"replace") {
                options.replace = true;
            } else if arg.eq_ignore_ascii_case(b"absttl") {
                options.absolute = true;
            } else if arg.eq_ignore_ascii_case(b"idletime")
                && !matches!(options.used, Some(Use::Frequency(_)))
            {
                let seconds = u64::try_from(integer(argv.next().ok_or(CommandError::Syntax)?)?)
                    .map_err(|_| CommandError::Other("Invalid IDLETIME value, must be >= 0"))?;
                options.used = Some(Use::Idle { seconds });
            } else if arg.eq_ignore_ascii_case(b"freq") && !matches!(options.used, Some(Use::Idle { .. })) {
                let frequency = u8::try_from(integer(argv.next().ok_or(CommandError::Syntax)?)?)
                    .map_err(|_| CommandError::Other("Invalid FREQ value, must be >= 0 and <= 255"))?;
                options.used = Some(Use::Frequency(frequency));
            } else if !options.attributes.parse(arg, &mut argv)? {
                return Err(CommandError::Syntax);
            }
        }
        Ok(options)
    }
}

fn restore(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = restore_value(ctx, args).map(|()| reply.ok());
    answer(outcome, reply);
}

fn restore_value(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<()> {
    let key = args.at(1);
    let now = ctx.now;
    let options = Options::parse(args)?;
    let exists = ctx.peek(key).is_some();
    if exists && !options.replace {
        return Err(CommandError::BusyKey);
    }
    let ttl = integer(args.at(2))?;
    if ttl < 0 {
        return Err(CommandError::Other("Invalid TTL value, must be >= 0"));
    }
    let value = rdb::restore(args.at(3)).map_err(|error| match error {
        PayloadError::VersionOrChecksum => CommandError::Other("DUMP payload version or checksum are wrong"),
        PayloadError::Format => match rdb::lacking_in(args.at(3)) {
            Some(why) => CommandError::LackingEncoding(why),
            None => CommandError::Other("Bad data format"),
        },
    })?;
    let AttributeOptions { content_type, stale_ms, .. } = options.attributes;
    if !matches!(value, Restored::String(_)) && (stale_ms > 0 || !content_type.is_empty()) {
        return Err(CommandError::Other("CONTENTTYPE and STALE are only for strings"));
    }
    let expire_at = match ttl {
        0 => None,
        ttl if options.absolute => Some(ttl.unsigned_abs()),
        ttl => Some(ttl.saturating_add(signed(now)).unsigned_abs()),
    };
    let expire_at = expire_at.map(Wall);
    if expire_at.is_some_and(|at| at <= now) {
        if exists {
            ctx.remove(key);
        } else {
            ctx.remove_stale(key);
        }
        return Ok(());
    }

    // Backups and imports say exactly when a key expires, so the store's TTL does not apply.
    ctx.store_owned(key, value, expire_at, options.absolute);
    options.attributes.apply(ctx, key);
    if let Some(used) = options.used {
        ctx.set_use(key, used);
    }
    Ok(())
}
