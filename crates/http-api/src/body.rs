//! Request bodies: read up to the limit, or drained if the request is refused.

use super::Server;
use super::failure::Failure;
use super::room::Room;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Bytes, Incoming};
use hyper::header::EXPECT;
use hyper::{Request, StatusCode};
use node::{LARGE_BYTES, STALL_MAX};
use std::time::Duration;
use tokio::time::timeout;

/// How long the next part of a body may take to come.
const PART_MAX: Duration = Duration::from_secs(30);
/// Limits on the bytes and the time spent draining a refused body.
const DISCARD_BYTES_MAX: u64 = 256 * 1024 * 1024;
const DISCARD_MAX: Duration = Duration::from_secs(60);

/// Reads a request body. Under memory pressure a large one waits for a reservation, which the caller keeps
/// until the value is stored. Otherwise memory is taken as data arrives, whatever length was announced.
pub(crate) async fn read(
    server: &Server,
    request: &mut Request<Incoming>,
) -> Result<(Vec<u8>, Option<Room>), Failure> {
    let announced = request.body().size_hint().lower();
    if announced > server.max_body as u64 {
        return Err(too_large(server));
    }
    let mut room = Room::take(server, announced as usize).await;
    // The first read sends `100 Continue` to a client that waits for it.
    request.headers_mut().remove(EXPECT);
    let mut body = Vec::with_capacity(if room.is_some() { announced as usize } else { 0 });
    while let Some(part) = next_part(request.body_mut(), room.as_ref()).await? {
        let length = body.len() + part.len();
        if length > server.max_body {
            return Err(too_large(server));
        }
        if announced == 0 && body.len() <= LARGE_BYTES && length > LARGE_BYTES {
            room = Room::take(server, server.max_body).await;
        }
        make_room(&mut body, part.len(), if announced == 0 { server.max_body } else { announced as usize });
        body.extend_from_slice(&part);
    }
    Ok((body, room))
}

/// Drains a refused request. Many clients read the response only after sending everything, and sending to a
/// closed connection makes their system drop the response. Returns false if not all of it was read.
pub(crate) async fn drain(request: &mut Request<Incoming>) -> bool {
    // A client that waits for `100 Continue` has sent no body yet, and is refused at once.
    let waits = request.headers().contains_key(EXPECT);
    let body = request.body_mut();
    if body.is_end_stream() {
        return true;
    }
    if waits || body.size_hint().lower() > DISCARD_BYTES_MAX {
        return false;
    }
    let discard = async {
        let mut discarded = 0;
        while discarded <= DISCARD_BYTES_MAX {
            match next_part(body, None).await {
                Ok(Some(part)) => discarded += part.len() as u64,
                Ok(None) => return true,
                Err(_broken) => return false,
            }
        }
        false
    };
    timeout(DISCARD_MAX, discard).await.unwrap_or(false)
}

/// Grows `body` for `more` bytes: doubles it, but not beyond the announced length.
fn make_room(body: &mut Vec<u8>, more: usize, announced: usize) {
    let needed = body.len() + more;
    if needed > body.capacity() {
        let wanted = (2 * body.capacity()).min(announced).max(needed);
        body.reserve_exact(wanted - body.len());
    }
}

fn too_large(server: &Server) -> Failure {
    let message = format!("the body is larger than {} bytes (http-max-body)", server.max_body);
    Failure::new(StatusCode::PAYLOAD_TOO_LARGE, message)
}

/// The next part, with a timeout; a shorter one if other requests wait for this client's reservation.
async fn next_part(body: &mut Incoming, room: Option<&Room>) -> Result<Option<Bytes>, Failure> {
    let closing = |mut failure: Failure| {
        failure.closes = true;
        failure
    };
    let mut waited = Duration::ZERO;
    loop {
        let Ok(frame) = timeout(STALL_MAX, body.frame()).await else {
            waited += STALL_MAX;
            if waited < PART_MAX && !room.is_some_and(Room::is_contended) {
                continue;
            }
            let message = "timed out reading the body";
            return Err(closing(Failure::new(StatusCode::REQUEST_TIMEOUT, message)));
        };
        match frame {
            None => return Ok(None),
            Some(Err(error)) => {
                return Err(closing(Failure::bad_request(format!("cannot read the body: {error}"))));
            }
            // Trailers are of no use here.
            Some(Ok(frame)) => match frame.into_data() {
                Ok(bytes) => return Ok(Some(bytes)),
                Err(_trailers) => {}
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buffer_grows_with_the_received_bytes() {
        let mut body = Vec::new();
        make_room(&mut body, 10, 60_000_000);
        assert_eq!(body.capacity(), 10);
        for _ in 0..100 {
            make_room(&mut body, 1_000, 100_000);
            body.extend([0; 1_000]);
            assert!(body.capacity() <= 2 * body.len());
        }
        assert_eq!(body.capacity(), 100_000, "no more than was announced");
    }
}
