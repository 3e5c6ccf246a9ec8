//! Client-side caching: how a client enables tracking, and how it is sent invalidations.
//!
//! This file has one connection's options and the message formats. The `node` crate tracks which client read
//! which key, and delivers invalidations across nodes.

use crate::Args;
use crate::client::{ask_nodes, is_local, on_off};
use crate::other_nodes::Question;
use crate::server::rows::{NOT_AN_INTEGER, SYNTAX_ERROR};
use crate::session::SessionCtx;
use protocol::{Reply, Value, Version};
use std::collections::BTreeSet;
use stdx::NodeId;

/// The channel on which RESP2 subscribers receive invalidations.
const CHANNEL: &[u8] = b"__redis__:invalidate";

const NOT_TRACKING: &str = "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN \
     or OPTOUT mode enabled";
const NO_TARGET: &str = "ERR The client ID you want redirect to does not exist";
const MODE_IS_FIXED: &str =
    "before disabling tracking for this client, and then re-enabling it with a different mode.";

/// What a connection with `CLIENT TRACKING ON` has asked for.
#[derive(Clone, Debug, Default)]
pub struct Tracking {
    /// The connection that receives the invalidations instead.
    pub redirect: Option<u64>,
    /// Its node, if that is another one.
    pub redirect_node: Option<NodeId>,
    /// The redirect target was gone when an invalidation was due.
    pub is_redirect_broken: bool,
    /// Which keys are tracked.
    pub mode: Mode,
    /// The connection's own writes send it no invalidations.
    pub no_loop: bool,
    /// `CLIENT CACHING` was called: the next command, or transaction, is the exception.
    pub caching: bool,
}

/// Which keys a connection receives invalidations for.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Mode {
    /// Those that it has read.
    #[default]
    Read,
    /// Those that it has read right after `CLIENT CACHING YES`.
    OptIn,
    /// Those that it has read, but not right after `CLIENT CACHING NO`.
    OptOut,
    /// All that begin with one of these, which do not overlap.
    Broadcast(BTreeSet<Vec<u8>>),
}

impl Tracking {
    /// Whether the keys of the command that runs now are to be remembered.
    pub fn remembers(&self) -> bool {
        match self.mode {
            Mode::Read => true,
            Mode::OptIn => self.caching,
            Mode::OptOut => !self.caching,
            Mode::Broadcast(_) => false,
        }
    }

    /// The prefixes of [`Mode::Broadcast`].
    pub fn prefixes(&self) -> Option<&BTreeSet<Vec<u8>>> {
        match &self.mode {
            Mode::Broadcast(prefixes) => Some(prefixes),
            _ => None,
        }
    }

    /// The flags that `CLIENT TRACKINGINFO` shows.
    fn flags(&self) -> Vec<&'static str> {
        let mut flags = vec!["on"];
        match self.mode {
            Mode::Read => {}
            Mode::Broadcast(_) => flags.push("bcast"),
            Mode::OptIn => {
                flags.push("optin");
                flags.extend(self.caching.then_some("caching-yes"));
            }
            Mode::OptOut => {
                flags.push("optout");
                flags.extend(self.caching.then_some("caching-no"));
            }
        }
        flags.extend(self.no_loop.then_some("noloop"));
        flags.extend(self.is_redirect_broken.then_some("broken_redirect"));
        flags
    }
}

/// The options of `CLIENT TRACKING`, not yet checked for conflicts.
#[derive(Default)]
struct Options<'a> {
    redirect: Option<u64>,
    broadcast: bool,
    opt_in: bool,
    opt_out: bool,
    no_loop: bool,
    prefixes: Vec<&'a [u8]>,
}

impl<'a> Options<'a> {
    /// Reads options up to the first error.
    fn parse(&mut self, args: Args<'a>) -> Result<(), String> {
        let mut at = 3;
        while at < args.len() {
            let value = args.get(at + 1);
            if let Some(id) = value.filter(|_| args.is(at, "redirect")) {
                if self.redirect.is_some() {
                    return Err("ERR A client can only redirect to a single other client".to_owned());
                }
                let id = protocol::parse_i64(id).ok_or(NOT_AN_INTEGER)?;
                self.redirect = Some(u64::try_from(id).map_err(|_| NO_TARGET)?);
                at += 1;
            } else if let Some(prefix) = value.filter(|_| args.is(at, "prefix")) {
                self.prefixes.push(prefix);
                at += 1;
            } else if args.is(at, "bcast") {
                self.broadcast = true;
            } else if args.is(at, "optin") {
                self.opt_in = true;
            } else if args.is(at, "optout") {
                self.opt_out = true;
            } else if args.is(at, "noloop") {
                self.no_loop = true;
            } else {
                return Err(SYNTAX_ERROR.to_owned());
            }
            at += 1;
        }
        Ok(())
    }

    /// Which keys are tracked from now on; the order of the checks is Redis's.
    fn mode(&self, before: Option<&Tracking>) -> Result<Mode, String> {
        if !self.broadcast && !self.prefixes.is_empty() {
            return Err("ERR PREFIX option requires BCAST mode to be enabled".to_owned());
        }
        if before.is_some_and(|before| before.prefixes().is_some() != self.broadcast) {
            return Err(format!("ERR You can't switch BCAST mode on/off {MODE_IS_FIXED}"));
        }
        if self.broadcast && (self.opt_in || self.opt_out) {
            return Err("ERR OPTIN and OPTOUT are not compatible with BCAST".to_owned());
        }
        if self.opt_in && self.opt_out {
            return Err("ERR You can't specify both OPTIN mode and OPTOUT mode".to_owned());
        }
        let was = before.map(|before| &before.mode);
        if (self.opt_in && was == Some(&Mode::OptOut)) || (self.opt_out && was == Some(&Mode::OptIn)) {
            return Err(format!("ERR You can't switch OPTIN/OPTOUT mode {MODE_IS_FIXED}"));
        }
        if self.broadcast {
            let known = before.and_then(Tracking::prefixes).cloned().unwrap_or_default();
            return self.add_prefixes(known).map(Mode::Broadcast);
        }
        Ok(match (self.opt_in, self.opt_out) {
            (true, _) => Mode::OptIn,
            (_, true) => Mode::OptOut,
            _ => Mode::Read,
        })
    }

    fn add_prefixes(&self, mut known: BTreeSet<Vec<u8>>) -> Result<BTreeSet<Vec<u8>>, String> {
        let refuse = |new: &[u8], which: &str, other: &[u8]| {
            let (new, other) = (String::from_utf8_lossy(new), String::from_utf8_lossy(other));
            Err(format!(
                "ERR Prefix '{new}' overlaps with {which} prefix '{other}'. Prefixes for a single client must not overlap."
            ))
        };
        for (at, new) in self.prefixes.iter().enumerate() {
            if let Some(other) = known.iter().find(|other| overlap(other, new)) {
                return refuse(new, "an existing", other);
            }
            if let Some(other) = self.prefixes[at + 1..].iter().find(|other| overlap(other, new)) {
                return refuse(new, "another provided", other);
            }
        }
        // Without a prefix: every key.
        let new = if self.prefixes.is_empty() { &[&b""[..]][..] } else { &self.prefixes };
        known.extend(new.iter().map(|prefix| prefix.to_vec()));
        Ok(known)
    }
}

fn overlap(a: &[u8], b: &[u8]) -> bool {
    a.starts_with(b) || b.starts_with(a)
}

/// `CLIENT TRACKING ON|OFF [REDIRECT id] [PREFIX prefix ...] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]`.
pub(super) fn tracking(ctx: &mut SessionCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let mut options = Options::default();
    let mut redirect_node = None;
    let parsed = options.parse(args);
    // As in Redis, an unknown target is reported before the errors of later options.
    if let Some(id) = options.redirect.filter(|id| !is_local(ctx, *id)) {
        let asked = ask_nodes(ctx, Question::AboutClients(&[b"LIST", b"ID", id.to_string().as_bytes()]));
        let Some(answers) = asked.answers() else { return };
        let found =
            answers.replies.iter().find(|(_, it)| matches!(it, Value::Bulk(line) if !line.is_empty()));
        let Some((node, _)) = found else { return reply.error(NO_TARGET) };
        redirect_node = Some(*node);
    }
    if let Err(error) = parsed {
        return reply.error(&error);
    }
    let before = ctx.session.tracking.as_deref();
    ctx.session.tracking = match on_off(args, 2) {
        None => return reply.error(SYNTAX_ERROR),
        Some(false) => None,
        Some(true) => match options.mode(before) {
            Err(error) => return reply.error(&error),
            Ok(mode) => Some(Box::new(Tracking {
                redirect: options.redirect,
                redirect_node,
                is_redirect_broken: false,
                mode,
                no_loop: options.no_loop,
                caching: before.is_some_and(|before| before.caching),
            })),
        },
    };
    reply.ok();
}

/// `CLIENT CACHING YES|NO`.
pub(super) fn caching(ctx: &mut SessionCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let Some(tracking) = &mut ctx.session.tracking else { return reply.error(NOT_TRACKING) };
    let (wanted, refusal) = if args.is(2, "yes") {
        (Mode::OptIn, "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.")
    } else if args.is(2, "no") {
        (Mode::OptOut, "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.")
    } else {
        return reply.error(SYNTAX_ERROR);
    };
    if tracking.mode != wanted {
        return reply.error(refusal);
    }
    tracking.caching = true;
    reply.ok();
}

/// `CLIENT GETREDIR`.
pub(super) fn getredir(ctx: &mut SessionCtx<'_>, _: Args<'_>, reply: &mut Reply<'_>) {
    reply.integer(ctx.session.redirect());
}

/// `CLIENT TRACKINGINFO`.
pub(super) fn trackinginfo(ctx: &mut SessionCtx<'_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let tracking = ctx.session.tracking.as_deref();
    let flags = tracking.map_or_else(|| vec!["off"], Tracking::flags);
    reply.map(3);
    reply.bulk(b"flags");
    reply.set(flags.len());
    flags.iter().for_each(|flag| reply.bulk(flag.as_bytes()));
    reply.bulk(b"redirect");
    reply.integer(ctx.session.redirect());
    reply.bulk(b"prefixes");
    let prefixes = tracking.and_then(Tracking::prefixes);
    reply.array(prefixes.map_or(0, BTreeSet::len));
    prefixes.into_iter().flatten().for_each(|prefix| reply.bulk(prefix));
}

/// Writes an invalidation for these keys, or for all keys if `None`. In RESP2 only a subscriber can receive
/// one, as a message on the invalidation channel; returns false if it cannot be sent.
pub fn invalidation(reply: &mut Reply<'_>, keys: Option<&[Vec<u8>]>, is_subscriber: bool) -> bool {
    match reply.version() {
        Version::Resp3 => {
            reply.push(2);
            reply.bulk(b"invalidate");
        }
        Version::Resp2 if is_subscriber => {
            reply.push(3);
            reply.bulk(b"message");
            reply.bulk(CHANNEL);
        }
        Version::Resp2 => return false,
    }
    match keys {
        None => reply.null(),
        Some(keys) => {
            reply.array(keys.len());
            keys.iter().for_each(|key| reply.bulk(key));
        }
    }
    true
}

/// Notifies a client that its redirect target, `id`, is gone.
pub fn redirect_broken(reply: &mut Reply<'_>, id: u64) {
    reply.push(2);
    reply.bulk(b"tracking-redir-broken");
    reply.integer(id as i64);
}
