//! A cluster's dealings with another site: following it, being promoted, handing writes over, and being replaced.
//!
//! Every node has a [`Standby`], and its driver calls [`Standby::tick`]. The agreed [`Site`](commands::site::Site) says
//! which tasks run, so any node can take over from one that has failed:
//!
//! | task | runs | job |
//! |---|---|---|
//! | `chores` | on every node | obeys `replicaof`, and reports lost keys and the end of writes |
//! | `link` | on one node of a standby | judges the source, syncs in full if it must, and applies changes |
//! | `promotion` | beside it, after `REPLICAOF NO ONE` | waits for the last changes, and records where the timelines part |
//! | `switch` | on one node of a source | changes the roles once a standby has the last write |
//! | `watch` | on one node of either | greets former sources and absent standbys, so that only one site takes writes |
//! | `start` | once on every node of a source | greets the standbys before the node takes its first write |
//!
//! The tasks are `async` functions, which the compiler turns into state machines. No runtime drives them: a tick polls
//! each once, sockets never block, and a task that is no longer wanted is dropped where it stands. They are clients of
//! their own cluster, so its routing, transactions and replication apply to them too.
//!
//! One rule holds throughout: keys are deleted only for a complete replacement that descends from them, or on an
//! operator's word (`verdict`). `docs/internals/design/0032-followers.md` has the reasons.
//!
//! Left out: the source's side of the stream, which is `node::followers::worker::feed`.

mod applier;
mod changes;
mod chores;
mod connection;
mod context;
mod full_sync;
mod link;
mod loader;
mod metadata;
mod promotion;
mod source;
mod spool;
mod switch;
mod verdict;
mod watch;

pub use self::metadata::Metadata;
pub use self::source::VALKEY_VERSION;

use self::context::Context;
use commands::site::{Address, Stop};
use node::Shared;
use persistence::Disk;
use std::io::{self, Read, Write};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

/// The time between ticks while a role changes or a link runs, and otherwise.
const BUSY_PERIOD: Duration = Duration::from_millis(10);
const IDLE_PERIOD: Duration = Duration::from_millis(100);
/// On a node without requests, in a cluster that knows no other site.
const REST_PERIOD: Duration = Duration::from_millis(500);

/// A connection that never blocks. Both directions answer `WouldBlock`, also until it is established.
pub trait Socket: Read + Write {}

impl<S: Read + Write> Socket for S {}

/// The directives that a node's limits do not include.
#[derive(Clone, Default)]
pub struct Settings {
    /// `replicaof`.
    pub replicaof: String,
    /// `masteruser`.
    pub user: String,
    /// `masterauth`.
    pub password: String,
}

/// The world outside the node.
pub trait Platform {
    /// The present directives.
    fn settings(&self) -> Settings;
    /// Begins a connection to another site. With `None` it is to this node, which must serve it as a loader.
    fn connect(&self, address: Option<&Address>) -> io::Result<Box<dyn Socket>>;
    /// The directory for the files of a standby, which is created by the first call.
    fn disk(&self) -> io::Result<&dyn Disk>;
}

/// The machine of one node.
pub struct Standby {
    context: Rc<Context>,
    chores: Task<()>,
    /// For a source, and for whether this cluster has a lineage to tell it.
    link: Task<(Address, bool)>,
    promotion: Task<()>,
    switch: Task<u64>,
    watch: Task<()>,
    start: Task<()>,
}

impl Standby {
    /// A machine that has done nothing yet.
    pub fn new(shared: Arc<Shared>, platform: Box<dyn Platform>) -> Standby {
        Standby {
            context: Rc::new(Context::new(shared, platform)),
            chores: Task(None),
            link: Task(None),
            promotion: Task(None),
            switch: Task(None),
            watch: Task(None),
            start: Task(None),
        }
    }

    /// Does what can be done now. Call it again after the time that it returns, or sooner when a socket is ready.
    pub fn tick(&mut self) -> Duration {
        let Standby { context, chores, link, promotion, switch, watch, start } = self;
        let (site, is_runner) = (context.site(), context.shared.runs_site_tasks());
        let cx = || Rc::clone(context);
        let when = |is_wanted: bool| (is_runner && is_wanted).then_some(());
        if when(site.is_promoting).is_none() {
            context.progress.is_ended.set(false);
            context.progress.is_drained.set(false);
        }
        chores.poll(Some(()), |()| chores::run(cx()));
        promotion.poll(when(site.is_promoting), |()| promotion::run(cx()));
        let may_follow = when(site.stop != Some(Stop::Unreadable) && !context.progress.is_ended.get());
        let source = may_follow.and(site.source.clone()).map(|it| (it, context.shared.lineage().is_some()));
        link.poll(source, |(source, _)| link::run(cx(), source.clone()));
        context.has_link.set(link.0.is_some());
        switch.poll(when(site.switch.is_some()).map(|()| site.switches), |_| switch::run(cx()));
        watch.poll(when(!site.peers.is_empty()), |()| watch::run(cx()));
        // The map that begins the wait is published a moment later.
        let is_starting = context.shared.may_be_replaced() && context.shared.map().is_bootstrapped();
        start.poll(is_starting.then_some(()), |()| watch::ask_standbys(cx()));
        if context.has_work.take() {
            Duration::ZERO
        } else if link.0.is_some() || is_starting || site.is_promoting || site.switch.is_some() {
            BUSY_PERIOD
        } else if site.source.is_none() && site.peers.is_empty() && context.shared.is_at_rest(context.now()) {
            REST_PERIOD
        } else {
            IDLE_PERIOD
        }
    }
}

type Running = Pin<Box<dyn Future<Output = ()>>>;

/// A running task, and what it was started for.
struct Task<Key>(Option<(Key, Running)>);

impl<Key: PartialEq> Task<Key> {
    /// Advances the task. It is dropped unless it is `wanted`, and starts again if that has changed or it has ended.
    fn poll<F: Future<Output = ()> + 'static>(&mut self, wanted: Option<Key>, start: impl FnOnce(&Key) -> F) {
        self.0.take_if(|(key, _)| Some(&*key) != wanted.as_ref());
        let Some(key) = wanted else { return };
        let (_, future) = self.0.get_or_insert_with(|| {
            let future = Box::pin(start(&key));
            (key, future)
        });
        if future.as_mut().poll(&mut std::task::Context::from_waker(Waker::noop())).is_ready() {
            self.0 = None;
        }
    }
}
