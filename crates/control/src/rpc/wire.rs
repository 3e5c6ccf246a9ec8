//! Control requests without sockets: whole frames, handed to a simulated network.

use std::io;
use std::sync::Arc;
use stdx::NodeId;
use tokio::sync::{mpsc, oneshot};

use super::super::core::Core;
use super::client::Outgoing;
use super::{Answer, Asker, Request, malformed, read_frame};
use crate::relay;

/// The network between control planes. It should keep frames in order per direction, as a link does.
pub trait Wire: Send + Sync + 'static {
    /// Takes a request for `to`. `answer` gets the reply or a link error; dropping it models silent loss.
    fn carry(&self, to: NodeId, request: Vec<u8>, answer: oneshot::Sender<io::Result<Vec<u8>>>);
}

/// A peer's task, as `client::attend` is over links.
pub(super) async fn attend(wire: Arc<dyn Wire>, to: NodeId, mut inbox: mpsc::Receiver<Outgoing>) {
    while let Some(Outgoing { frame, mut answer, .. }) = inbox.recv().await {
        let frame = match frame {
            Ok(frame) => frame,
            Err(error) => {
                // The caller may have given up.
                let _ = answer.send(Err(error));
                continue;
            }
        };
        let (answering, answered) = oneshot::channel();
        wire.carry(to, frame, answering);
        tokio::spawn(async move {
            match answered.await {
                Ok(arrived) => {
                    let arrived = match arrived {
                        Ok(frame) => decode(&frame).await,
                        Err(error) => Err(error),
                    };
                    // The caller may have given up.
                    let _ = answer.send(arrived);
                }
                // Silently lost: only the caller's timeout ends this.
                Err(_) => answer.closed().await,
            }
        });
    }
}

async fn decode(mut frame: &[u8]) -> io::Result<Answer> {
    let frame = read_frame(&mut frame).await?.ok_or_else(|| malformed("an empty answer"))?;
    Answer::decode(frame)
}

/// Answers the frame of a request.
pub(in super::super) async fn answer(
    core: &Arc<Core>,
    asker: Asker,
    mut frame: &[u8],
) -> io::Result<Vec<u8>> {
    let frame = read_frame(&mut frame).await?.ok_or_else(|| malformed("an empty request"))?;
    let id = frame.id;
    relay::serve(core, asker, Request::decode(frame)?).await.encode(id)
}
