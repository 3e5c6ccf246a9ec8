//! Bugs planted in production code, switched on by name. Each breaks one rule of the design. A checker
//! that has never found anything proves nothing, so `simulate --bug` shows how soon each is found.

/// A planted bug and the rule that it breaks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bug {
    /// Its name at the line where it is planted.
    pub name: &'static str,
    /// What goes wrong.
    pub what: &'static str,
}

/// The planted bugs that the simulator can search for.
pub const BUGS: &[Bug] = &[
    Bug { name: "skip-the-fence", what: "a replica takes records of a primary whose primary epoch is over" },
    Bug {
        name: "compare-logs-by-counter",
        what: "a deposed primary goes on from where it was, whichever primary wrote it",
    },
    Bug { name: "acknowledge-before-replicas", what: "a write is confirmed without its replicas" },
    Bug { name: "drop-the-replica-late", what: "a lost replica is not waited for before the map drops it" },
    Bug { name: "read-uncommitted", what: "a read shows what may still be lost" },
    Bug { name: "serve-without-lease", what: "a node serves although its lease is over" },
    Bug { name: "vote-for-two-founders", what: "two nodes each create a cluster" },
    Bug { name: "count-the-lease-from-receipt", what: "a lease counts from its arrival" },
    Bug { name: "grant-without-quorum", what: "a leader without a quorum grants leases" },
    Bug { name: "fail-over-at-once", what: "a node is failed over while its lease may still hold" },
    Bug { name: "promote-a-learner", what: "a copy that is not whole takes over" },
    Bug { name: "keep-the-old-membership", what: "a node without its memory keeps its roles" },
    Bug { name: "delete-the-source-early", what: "a partition is emptied before its hand-over is agreed" },
    Bug { name: "forget-the-deleted", what: "a copy keeps what was deleted meanwhile" },
    Bug {
        name: "deny-what-is-in-doubt",
        what: "a forwarded write is called not executed although it may have been",
    },
    Bug { name: "retry-what-is-in-doubt", what: "a forwarded write whose answer was lost is sent again" },
    Bug {
        name: "forget-what-was-watched",
        what: "a transaction is executed although its keys have a new primary since they were watched",
    },
    Bug {
        name: "acknowledge-before-the-disk",
        what: "a write is confirmed before it is on the primary's own disk",
    },
    Bug { name: "confirm-before-the-disk", what: "a replica confirms what is not on its disk yet" },
    Bug {
        name: "forget-earlier-leases",
        what: "a new leader does not wait for the leases of the one before",
    },
    Bug {
        name: "serve-by-an-old-map",
        what: "a lease counts before the map is there that it was given under",
    },
    Bug { name: "check-the-lease-first", what: "a lease is not looked at again once a command has run" },
    Bug { name: "fail-over-to-the-silent", what: "partitions go to a node that may have lost its memory" },
    Bug { name: "void-the-last-copy", what: "the only copy is given up when its node is down" },
    Bug {
        name: "change-without-comparing",
        what: "a change of a partition is made whatever has happened since it was proposed",
    },
    Bug { name: "assume-it-failed", what: "a hand-over whose answer was lost counts as refused" },
    Bug { name: "serve-during-a-hand-over", what: "a partition is written to while it is handed over" },
    Bug {
        name: "truncate-by-watermark",
        what: "a deposed primary says that it holds no more than it knows to be committed",
    },
    Bug {
        name: "keep-what-was-not-agreed",
        what: "a deposed primary keeps what it has beyond the end of its successor's log",
    },
    Bug {
        name: "reuse-the-id-of-a-wiped-voter",
        what: "a voter that has lost its disk votes under its old id",
    },
    Bug {
        name: "attach-by-an-old-map",
        what: "a replica is taken for whole by what it held before it was removed and added again",
    },
    Bug {
        name: "drop-without-lease",
        what: "a primary that was not there has the replicas dropped that it misses",
    },
    Bug {
        name: "decide-without-quorum",
        what: "a leader that is cut off fails the others over as soon as it is back",
    },
    Bug { name: "expire-at-the-replica", what: "a replica removes expired keys by its own clock" },
    Bug { name: "release-before-commit", what: "a participant unlocks its keys when it prepares" },
    Bug {
        name: "forget-a-prepare-at-failover",
        what: "a new primary does not take over prepared transactions",
    },
    Bug {
        name: "recover-without-locks",
        what: "a new primary serves keys of transactions that are undecided",
    },
    Bug { name: "skip-the-watch", what: "a transaction runs although a watched key has changed" },
    Bug {
        name: "skip-validation",
        what: "a read of several nodes gives up its locks at once, without the round that validates them",
    },
    Bug {
        name: "trust-an-unlocked-read",
        what: "a read of several nodes counts although its keys have just changed",
    },
    Bug { name: "read-through-locks", what: "a read of several nodes ignores locks" },
    Bug { name: "run-a-command-through-locks", what: "a command outside of transactions ignores locks" },
    Bug {
        name: "share-an-exclusive-lock",
        what: "a transaction writes a key that another has locked for reading",
    },
    Bug { name: "abort-without-undo", what: "an attempt that fails leaves its changes behind" },
    Bug {
        name: "abort-what-is-in-doubt",
        what: "a coordinator starts again although all participants may have prepared",
    },
    Bug {
        name: "abort-a-prepare-alone",
        what: "a participant aborts a prepared transaction without asking the others",
    },
    Bug { name: "commit-without-all-votes", what: "a participant commits although others have not answered" },
    Bug {
        name: "commit-without-prepare",
        what: "a primary logs a write to several partitions without a prepare",
    },
    Bug { name: "acknowledge-an-unconfirmed-prepare", what: "a prepare counts before the replicas have it" },
    Bug { name: "forget-the-outcome-at-once", what: "a participant keeps no record that it has committed" },
    Bug { name: "prepare-behind-the-fence", what: "a participant prepares what it has promised not to" },
    Bug {
        name: "copy-what-is-not-committed",
        what: "a copy of a partition has changes of open transactions",
    },
    Bug {
        name: "release-the-locks-before-publishing",
        what: "a primary commits at once, and the messages follow",
    },
    Bug {
        name: "recover-without-messages",
        what: "a participant commits for a coordinator, and publishes nothing",
    },
    Bug {
        name: "show-messages-again",
        what: "a node shows the messages of a transaction whenever they arrive",
    },
    Bug {
        name: "change-a-prefix-rule-despite-its-keys",
        what: "a primary confirms that no key has a prefix although one has",
    },
    Bug { name: "serve-a-closed-prefix", what: "keys are written while the rule for their prefix changes" },
    Bug { name: "trust-a-guess", what: "a script commits although it has run on a wrong reply" },
    Bug {
        name: "keep-a-request-with-a-wrong-guess",
        what: "a script that has run on a wrong reply does not run again",
    },
    Bug {
        name: "keep-the-writes-of-a-wrong-guess",
        what: "a participant does not undo a run that went on with a wrong reply",
    },
    Bug { name: "drop-the-slow-replica", what: "the only replica is dropped because it is busy" },
    Bug {
        name: "purge-before-the-snapshot",
        what: "the Raft log is purged on disk before the snapshot that covers it is stored",
    },
    Bug {
        name: "stop-the-clock-in-suspend",
        what: "a lease does not run out while its machine is suspended",
    },
    Bug {
        name: "fill-despite-an-invalidated-tag",
        what: "a fill is accepted although one of its tags was invalidated since its token",
    },
    Bug {
        name: "keep-the-token-of-a-missing-key",
        what: "a delete that finds no key leaves its cache lease",
    },
    Bug { name: "keep-the-tokens-of-a-prefix", what: "DELPREFIX leaves the cache leases of its keys" },
    Bug {
        name: "invalidate-without-replicas",
        what: "an invalidation of tags or of a prefix is not replicated",
    },
    Bug {
        name: "read-without-a-read-lease",
        what: "a replica answers reads although its read lease is over",
    },
    Bug { name: "read-unconfirmed-at-a-replica", what: "a replica shows what another copy may lack" },
    Bug {
        name: "read-past-a-prepare",
        what: "a replica answers for keys that a prepared transaction writes",
    },
    Bug {
        name: "overtake-at-the-replica",
        what: "a replica answers a read ahead of its connection's forwarded write",
    },
    Bug {
        name: "trust-the-shorter-log",
        what: "after a total outage the copies of a partition are not compared",
    },
    Bug {
        name: "leave-all-to-the-last-to-stop",
        what: "a node leaves the in-sync sets although its stop ends the quorum",
    },
    Bug {
        name: "elect-the-first-to-return",
        what: "a voter whose Raft log is an old copy helps to elect a leader that lacks entries",
    },
    Bug {
        name: "take-the-coordinators-time",
        what: "a script takes TIME from its coordinator's clock, before it has its locks",
    },
    Bug {
        name: "forget-the-time-at-failover",
        what: "a new primary gives a TIME before those of its predecessor's scripts",
    },
    Bug {
        name: "lock-a-key-too-late",
        what: "a transaction goes on with a key that has expired or changed after its time",
    },
    Bug {
        name: "keep-the-time-while-waiting",
        what: "a transaction keeps its time however long it waits for a lock",
    },
    Bug {
        name: "hide-evictions-from-followers",
        what: "a standby keeps the keys that its source has evicted",
    },
    Bug {
        name: "keep-a-key-that-was-seen-expired",
        what: "a command finds a key expired and leaves it for an earlier clock to find",
    },
];
