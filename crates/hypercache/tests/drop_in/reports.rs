//! Fields of INFO that only a real process has.

use crate::process::wait_until;
use crate::{has, ready, start};

#[test]
fn values_that_are_freed_in_the_background_are_counted() {
    let node = start(&[]);
    let mut client = ready(&node);
    let fill = "for i = 1, 5000 do redis.call('HSET', KEYS[1], i, string.rep('v', 500)) end return 1";
    assert_eq!(client.ask(&["EVAL", fill, "1", "large"]), "1");
    has(&client.ask(&["INFO", "memory"]), "lazyfreed_objects:0\r");
    client.check(&[("UNLINK large", "1")]);
    wait_until(&node, |node| {
        node.client().ask(&["INFO", "memory"]).contains("lazyfree_pending_objects:0\r\nlazyfreed_objects:1\r")
    });
}

#[test]
fn the_log_also_goes_to_syslog() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("syslog").display().to_string();
    let flags = ["--syslog-enabled", "yes", "--syslog-facility", "local3", "--syslog-socket", &path];
    let node = start(&flags);
    let mut client = ready(&node);
    has(&node.log(), "cannot reach syslog");

    let daemon = std::os::unix::net::UnixDatagram::bind(&path).expect("a free path");
    daemon.set_read_timeout(Some(std::time::Duration::from_secs(30))).expect("a socket");
    client.check(&[("CONFIG SET repl-ping-slave-period 6", "OK")]);
    let mut buffer = [0; 8_192];
    let mut messages = std::iter::repeat_with(|| {
        let length = daemon.recv(&mut buffer).expect("a message");
        String::from_utf8_lossy(&buffer[..length]).into_owned()
    });
    for part in ["lines could not be sent", "repl-ping-slave-period"] {
        let message = messages.find(|it| it.contains(part)).expect("it reads until the timeout");
        assert!(message.starts_with("<156>redis["), "a warning of local3: {message}");
    }
    has(&node.log(), "repl-ping-slave-period");

    client.check(&[
        ("CONFIG SET syslog-ident cache syslog-facility user", "OK"),
        ("CONFIG SET repl-diskless-sync no", "OK"),
    ]);
    let message = messages.find(|it| it.contains("repl-diskless-sync")).expect("it reads until the timeout");
    assert!(message.starts_with("<12>cache["), "a warning of user: {message}");
}
