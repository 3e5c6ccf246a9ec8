//! What two clients at different nodes do together, with the replies that one Redis gives. These use the
//! messages between nodes that plain commands do not: watches, wake-ups, subscriptions, tokens and polls.

use harness::Result;
use harness::cluster::NodeAddress;
use harness::multi_key::{Verdict, send, show};
use harness::resp_client::RespClient;
use std::time::Duration;

/// Steps over the keys `$a` and `$b`.
pub(super) struct Conversation {
    pub(super) name: &'static str,
    steps: &'static [Step],
}

/// One step of a client, which is 0 or 1.
enum Step {
    /// Sends a command, and expects this reply.
    Ask(usize, &'static str, &'static str),
    /// Sends a command, and goes on without its reply.
    Send(usize, &'static str),
    /// Expects this reply or message.
    Receive(usize, &'static str),
    /// Sends `CACHE.GET`, and keeps the token as `$token`.
    TakeToken(usize, &'static str),
}

use Step::{Ask, Receive, Send, TakeToken};

pub(super) const ALL: &[Conversation] = &[
    Conversation {
        name: "WATCH",
        steps: &[
            Ask(0, "WATCH $a $b", "OK"),
            Ask(1, "SET $b 1", "OK"),
            Ask(0, "MULTI", "OK"),
            Ask(0, "INCR $a", "QUEUED"),
            Ask(0, "EXEC", "nil"),
            Ask(0, "WATCH $a $b", "OK"),
            Ask(0, "MULTI", "OK"),
            Ask(0, "INCR $a", "QUEUED"),
            Ask(0, "EXEC", "[1]"),
        ],
    },
    Conversation {
        name: "search",
        steps: &[
            Ask(0, "FT.CREATE $a PREFIX 1 $b SCHEMA title TEXT", "OK"),
            Ask(1, "HSET $b title kept", "1"),
            Ask(0, "FT.SEARCH $a kept NOCONTENT", "[1 $b]"),
            Ask(1, "FT.DROPINDEX $a DD", "OK"),
            Ask(0, "EXISTS $b", "0"),
        ],
    },
    Conversation {
        name: "messages",
        steps: &[
            Ask(1, "SUBSCRIBE $a", "[subscribe $a 1]"),
            Ask(0, "PUBLISH $a plain", "1"),
            Receive(1, "[message $a plain]"),
            Ask(0, "MULTI", "OK"),
            Ask(0, "MSET $a 1 $b 2", "QUEUED"),
            Ask(0, "PUBLISH $a multi", "QUEUED"),
            Ask(0, "EXEC", "[OK 1]"),
            Receive(1, "[message $a multi]"),
            Ask(
                0,
                "EVAL redis.call('publish',ARGV[1],'script');return(redis.call('incr',KEYS[1])) 1 $b $a",
                "3",
            ),
            Receive(1, "[message $a script]"),
        ],
    },
    Conversation {
        name: "blocking pops",
        steps: &[
            Send(0, "BLPOP $a $b 0"),
            Ask(1, "RPUSH $b x", "1"),
            Receive(0, "[$b x]"),
            Send(0, "BLMOVE $a $b LEFT LEFT 0"),
            Ask(1, "RPUSH $a y", "1"),
            Receive(0, "y"),
            Ask(1, "LRANGE $b 0 -1", "[y]"),
        ],
    },
    Conversation {
        name: "streams",
        steps: &[
            Ask(1, "XADD $a 1-1 f old", "1-1"),
            Ask(0, "XREAD BLOCK 1 STREAMS $a $b $ $", "nil"),
            Send(0, "XREAD BLOCK 0 STREAMS $a $b 1-1 0"),
            Ask(1, "XADD $b 2-1 f new", "2-1"),
            Receive(0, "[[$b [[2-1 [f new]]]]]"),
        ],
    },
    Conversation {
        name: "expiry",
        steps: &[
            Ask(
                0,
                "EVAL redis.call('set',KEYS[1],redis.call('time')[1],'ex',900);return(redis.call('setex',KEYS[2],900,1)) 2 $a $b",
                "OK",
            ),
            Ask(1, "PERSIST $a", "1"),
            Ask(1, "EXPIRE $b 800 LT", "1"),
            Ask(1, "WAIT 1 0", "1"),
        ],
    },
    Conversation {
        name: "cache leases and tags",
        steps: &[
            TakeToken(0, "CACHE.GET $a"),
            Send(1, "CACHE.GET $a WAIT 5000"),
            Ask(0, "CACHE.FILL $a $token page TAGS 1 $b", "1"),
            Receive(1, "[hit page nil]"),
            Ask(1, "TAG.INVALIDATE $b", "OK"),
            Ask(0, "GET $a", "nil"),
        ],
    },
];

impl Conversation {
    /// Runs it with a new client at each of `nodes`, up to the first unexpected reply.
    pub(super) fn run(
        &self,
        nodes: [&NodeAddress; 2],
        keys: [String; 2],
        timeout: Duration,
    ) -> Result<Verdict> {
        let mut clients =
            [RespClient::connect(nodes[0].resp, timeout)?, RespClient::connect(nodes[1].resp, timeout)?];
        let mut token = String::new();
        for step in self.steps {
            let fill =
                |text: &str| text.replace("$a", &keys[0]).replace("$b", &keys[1]).replace("$token", &token);
            if let Ask(client, command, _) | Send(client, command) | TakeToken(client, command) = step {
                send(&mut clients[*client], &[fill(command)])?;
            }
            let (Ask(client, ..) | Receive(client, _) | TakeToken(client, _)) = step else { continue };
            let reply = match clients[*client].receive() {
                Ok(reply) => show(&reply),
                Err(error) => return Ok(Verdict::Wrong(format!("no reply: {error}"))),
            };
            if let Ask(_, _, expected) | Receive(_, expected) = step {
                if reply != fill(expected) {
                    return Ok(Verdict::Wrong(format!("expected {}, got {reply}", fill(expected))));
                }
            } else if let Some(given) =
                reply.strip_prefix("[miss nil ").and_then(|rest| rest.strip_suffix(']'))
            {
                token = given.to_owned();
            } else {
                return Ok(Verdict::Wrong(format!("expected a token, got {reply}")));
            }
        }
        Ok(Verdict::Executed)
    }
}
