//! Requests that come from outside the workers, as those over HTTP do.

use crate::harness::{Cluster, Setup};
use node::{Call, Words};
use protocol::Version;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Runs a command at a node; where its reply will be.
fn call(cluster: &Cluster, node: usize, words: &[&str]) -> Arc<Mutex<Vec<u8>>> {
    let reply = Arc::new(Mutex::new(Vec::new()));
    let place = Arc::clone(&reply);
    let respond = Box::new(move |bytes| *place.lock().expect("nobody panics") = bytes);
    let words = Words::copy_of(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>());
    cluster.nodes[node]
        .shared
        .call(0, Call { user: None, db: 0, version: Version::Resp2, words, has_room: false, respond });
    reply
}

#[test]
fn client_pause_blocks_http_calls_too() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    cluster.check(client, "SET k v", "OK");
    cluster.check(client, "CLIENT PAUSE 1000000 WRITE", "OK");
    let (written, read) = (call(&cluster, 0, &["SET", "k", "w"]), call(&cluster, 0, &["GET", "k"]));
    cluster.run(Duration::from_millis(300));
    assert_eq!(&*written.lock().expect("nobody panics"), b"");
    assert_eq!(&*read.lock().expect("nobody panics"), b"$1\r\nv\r\n");
    cluster.check(client, "CLIENT UNPAUSE", "OK");
    cluster.run(Duration::from_millis(300));
    assert_eq!(&*written.lock().expect("nobody panics"), b"+OK\r\n");
}

#[test]
fn keys_of_http_calls_count_as_hot_keys() {
    let mut cluster = Cluster::settled(Setup { nodes: 1, copies: 1, ..Setup::default() });
    let client = cluster.connect(0);
    cluster.check(client, "SET front-page v", "OK");
    for _ in 0..10_000 {
        assert_eq!(cluster.nodes[0].shared.read_now(0, b"front-page"), Some(Some(b"v".to_vec())));
    }
    let hot = cluster.call(client, "HOTKEYS");
    assert!(crate::harness::client::text(&hot).contains("front-page"), "{hot:?}");
}

#[test]
fn http_calls_get_no_data_until_every_load_has_ended() {
    let mut cluster = Cluster::settled(Setup { nodes: 1, copies: 1, ..Setup::default() });
    let client = cluster.connect(0);
    cluster.check(client, "SET k v", "OK");
    let shared = Arc::clone(&cluster.nodes[0].shared);
    [true, true, false].into_iter().for_each(|is_loading| shared.set_loading(is_loading));
    assert_eq!(shared.read_now(0, b"k"), None);
    let read = call(&cluster, 0, &["GET", "k"]);
    cluster.run(Duration::from_millis(10));
    assert!(read.lock().expect("no thread panics").starts_with(b"-LOADING "));
    shared.set_loading(false);
    assert_eq!(shared.read_now(0, b"k"), Some(Some(b"v".to_vec())));
}
