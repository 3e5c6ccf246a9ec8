//! Links with and without encryption, seen from the network between their ends.

use super::*;
use net::io::Connection;
use parking_lot::Mutex;
use std::io::{Read, Write};
use std::time::Duration;
use tokio::io::duplex;
use tokio::time::timeout;

/// Each end notices the other's close long before a connection times out.
const AT_ONCE: Duration = Duration::from_millis(500);

type Seen = Arc<Mutex<Vec<u8>>>;

/// Proxies connections to `to`, and records all their bytes.
async fn tap(to: SocketAddr) -> (SocketAddr, Seen) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let (address, seen) = (listener.local_addr().expect("bound"), Seen::default());
    let all = Arc::clone(&seen);
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let far = TcpStream::connect(to).await.expect("listening");
            let ((near_reader, near_writer), (far_reader, far_writer)) =
                (near.into_split(), far.into_split());
            tokio::spawn(pass_on(near_reader, far_writer, Arc::clone(&all)));
            tokio::spawn(pass_on(far_reader, near_writer, Arc::clone(&all)));
        }
    });
    (address, seen)
}

async fn pass_on(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, seen: Seen) {
    let mut buffer = [0; 4096];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        seen.lock().extend_from_slice(&buffer[..length]);
        if to.write_all(&buffer[..length]).await.is_err() {
            return;
        }
    }
}

fn contains(seen: &Seen, words: &[u8]) -> bool {
    seen.lock().windows(words.len()).any(|window| window == words)
}

#[tokio::test]
async fn one_end_that_wants_encryption_is_enough() {
    for (dialer_wants, acceptor_wants) in [(false, false), (false, true), (true, false), (true, true)] {
        for kind in [DATA, Kind::Control] {
            let case = format!("{dialer_wants} {acceptor_wants} {kind}");
            let acceptor = links(ACCEPTOR, 20, "hush", false, 7, acceptor_wants);
            let (http, mut results) = serve(acceptor).await;
            let (tapped, seen) = tap(http).await;
            let dialer = links(DIALER, 10, "hush", false, 7, dialer_wants);
            let near = dialer.dial(target(tapped), kind).await.expect(&case);
            let far = results.recv().await.expect("served").expect(&case);
            assert_eq!((near.node, far.node, far.incarnation), (ACCEPTOR, DIALER, 10));
            let (mut near, mut far) = (near.carrier.into_stream(), far.carrier.into_stream());
            near.write_all(b"the first words").await.expect("open");
            near.flush().await.expect("open");
            let mut heard = [0; 15];
            far.read_exact(&mut heard).await.expect("open");
            assert_eq!(&heard, b"the first words");
            let is_plain = !dialer_wants && !acceptor_wants;
            assert_eq!(contains(&seen, b"the first words"), is_plain, "{case}");
            assert_eq!(contains(&seen, b"HTTP/1.1 426 "), acceptor_wants && !dialer_wants, "{case}");
        }
    }
}

/// What io threads do with a data link.
#[tokio::test(flavor = "multi_thread")]
async fn an_adopted_link_continues_where_the_handshake_ended() {
    let (http, mut results) = serve(links(ACCEPTOR, 20, "hush", false, 7, true)).await;
    let dialer = links(DIALER, 10, "hush", false, 7, true);
    let mut near = dialer.dial(target(http), DATA).await.expect("welcome").carrier;
    // It may arrive together with the end of the handshake, or behind it.
    let Carrier::Encrypted(stream) = &mut near else { panic!("{near:?}") };
    stream.write_all(b"early ").await.expect("open");
    stream.flush().await.expect("open");
    let far = results.recv().await.expect("served").expect("welcome").carrier;
    let (near, far) = (near.into_connection().expect("open"), far.into_connection().expect("open"));
    let many = vec![b'm'; 20_000_000];
    let sent = many.clone();
    let sending = std::thread::spawn(move || {
        let Connection { mut stream, session, .. } = near;
        let mut session = session.expect("encrypted");
        stream.set_nonblocking(false).expect("a socket");
        stream.write_all(&session.seal(sent)).expect("open");
        stream.write_all(&session.end()).expect("open");
    });
    let Connection { mut stream, session, early: mut bytes } = far;
    stream.set_nonblocking(false).expect("a socket");
    let (mut session, mut heard) = (session.expect("encrypted"), Vec::new());
    while session.open(&bytes, &mut heard) {
        bytes.resize(100_000, 0);
        let length = stream.read(&mut bytes).expect("open");
        assert_ne!(length, 0, "its end was not told");
        bytes.truncate(length);
    }
    sending.join().expect("no panic");
    assert!(heard == [b"early ", &many[..]].concat(), "{} bytes", heard.len());
}

#[tokio::test]
async fn when_one_end_is_gone_the_other_ends_at_once() {
    let (http, mut results) = serve(links(ACCEPTOR, 20, "hush", false, 7, true)).await;
    for drops_dialer in [true, false] {
        let dialer = links(DIALER, 10, "hush", false, 7, true);
        let near = dialer.dial(target(http), Kind::Control).await.expect("welcome").carrier.into_stream();
        let far = results.recv().await.expect("served").expect("welcome").carrier.into_stream();
        let (gone, mut left) = if drops_dialer { (near, far) } else { (far, near) };
        drop(gone);
        let end = timeout(AT_ONCE, left.read(&mut [0; 1])).await.expect("it is told");
        assert_eq!(end.expect_err("it was cut off").kind(), io::ErrorKind::UnexpectedEof);
    }
}

/// A man in the middle with a TLS session to each end, relaying everything.
#[tokio::test]
async fn a_man_in_the_middle_is_refused() {
    let (http, mut results) = serve(links(ACCEPTOR, 20, "hush", false, 7, true)).await;
    let middle = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let through = middle.local_addr().expect("bound");
    let dialer = links(DIALER, 10, "hush", false, 7, true);
    let dialing = tokio::spawn(async move { dialer.dial(target(through), DATA).await });
    let (mut near, _) = middle.accept().await.expect("dialed");
    let mut far = TcpStream::connect(http).await.expect("listening");
    relay_head(&mut near, &mut far).await;
    relay_head(&mut far, &mut near).await;
    let (mut near, mut far) = Encryption::new(true).sit_between(near, far).await;
    relay_mac(&mut far, &mut near).await;
    assert!(matches!(dialing.await.expect("no panic"), Err(LinkError::Authentication)));
    // The dialer sends nothing more, so there is nothing to relay to the acceptor.
    drop(far);
    assert!(results.recv().await.expect("served").is_err());
}

/// The acceptor takes no proof from another session either.
#[tokio::test]
async fn a_proof_holds_for_one_session() {
    let offer = offer(true);
    let reply = Reply { version: Version::LATEST, incarnation: 20, nonce: nonce() };
    let agreement = Agreement { key: Key::new(b"hush"), offer, reply };
    for (binding, is_same) in [([1; 32], true), ([2; 32], false)] {
        let (mut near, mut far) = duplex(1024);
        let last_mac = mac_bytes(agreement.key.over(b"dialer  ", &offer, Some((&reply, &binding))));
        near.write_all(&last_mac).await.expect("open");
        let proved = agreement.prove(Side::Acceptor, &mut far, &[1; 32]).await;
        assert_eq!(proved.is_ok(), is_same);
    }
}
