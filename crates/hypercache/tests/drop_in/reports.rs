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
