//! Requests as the HTTP port makes them: single calls, and pipes.

use super::Cluster;
use node::{Argv, Call, Pipe};
use protocol::{Value, Version};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::task::{Context, Poll, Waker};

/// The address of every HTTP client.
pub(crate) const ADDRESS: &str = "127.0.0.1:8";

/// A request that has been sent.
pub(crate) enum HttpRequest {
    Call(Receiver<Vec<u8>>),
    Pipe(Pipe),
}

impl HttpRequest {
    /// Sends a command as `/api/cache` does.
    pub(crate) fn call(cluster: &Cluster, node: usize, user: &str, argv: &[&[u8]]) -> HttpRequest {
        let shared = &cluster.nodes[node].shared;
        let (sender, receiver) = channel();
        let call = Call {
            user: Some(Arc::clone(shared.users().get(user.as_bytes()).expect("the user exists"))),
            db: 0,
            version: Version::Resp2,
            words: Argv::copy_of(argv),
            has_room: false,
            respond: Box::new(move |reply| sender.send(reply).expect("the test keeps its request")),
        };
        shared.call_for(ADDRESS.parse().ok(), 0, call);
        HttpRequest::Call(receiver)
    }

    /// Sends a command as the other routes do.
    pub(crate) fn pipe(cluster: &Cluster, node: usize, user: &str, argv: &[&[u8]]) -> HttpRequest {
        let shared = Arc::clone(&cluster.nodes[node].shared);
        let pipe = Pipe::open(shared, 0, user.as_bytes(), ADDRESS.parse().expect("a literal address"));
        let mut bytes = Vec::new();
        protocol::encode_command(&mut bytes, argv);
        pipe.send(bytes, None);
        HttpRequest::Pipe(pipe)
    }

    /// Takes its reply, if that has come.
    pub(crate) fn reply(&self) -> Option<Value> {
        let bytes = match self {
            HttpRequest::Call(receiver) => receiver.try_recv().ok()?,
            HttpRequest::Pipe(pipe) => match pipe.poll_read(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(read) => read.ok()?,
                Poll::Pending => return None,
            },
        };
        protocol::decode(&bytes).expect("nodes write valid replies").map(|(value, _)| value)
    }
}
