//! The connections that get a backup or a stream of changes.

pub(crate) mod backup;
pub(crate) mod feed;

use self::backup::Backups;
use crate::base::ReplyTo;
use crate::wire::Message;
use crate::worker::clients::Clients;
use crate::worker::connection::spare_buffers::SpareBuffers;
use crate::worker::env::Env;
use crate::worker::fan_out::FanOuts;
use crate::worker::queues::Queues;
use stdx::NodeId;

/// The parts of a worker that backups and feeds use. They route nothing: the worker does that for `requests`.
pub(crate) struct Feeder<'w> {
    pub(crate) env: &'w mut Env,
    pub(crate) queues: &'w mut Queues,
    pub(crate) clients: &'w mut Clients,
    pub(crate) spare_buffers: &'w mut SpareBuffers,
    pub(crate) fan_outs: &'w mut FanOuts,
    pub(crate) backups: &'w mut Backups,
    pub(crate) feeds: &'w mut feed::Feeds,
    pub(crate) requests: Vec<(FeederRequest, ReplyTo)>,
}

/// What a backup or a feed asks of the cluster.
pub(crate) enum FeederRequest {
    /// The transaction that begins a checkpoint in every partition, with the argument of its `SYNC`.
    Checkpoints(Vec<u8>),
    ToNode(NodeId, Message),
}
