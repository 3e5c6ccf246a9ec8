//! Every row of the command table that has keys or notifies, 10 and 100 times on different keys.

use super::{Apart, eval, repeated};
use crate::harness::Setup;
use crate::harness::example::words_of;
use commands::table::{Flags, Run};
use commands::{Args, Command};
use std::collections::BTreeSet;
use std::time::Duration;

/// What 100 commands may take beyond 10: their keys may be on more nodes, and they may arrive in pieces.
const SLACK: u32 = 6;
/// More than this for 10 commands is growth by itself.
const FOR_TEN_MAX: u32 = 12;
/// That of a script which the nodes have.
const DIGEST: &str = "930269f31393d0be681588b6ab08dccee7d6bb67";

/// Short, since each round trip costs rounds of the harness.
fn near() -> Apart {
    let mut apart = Apart::new(Setup { workers: 1, ..Setup::default() }, Duration::from_millis(4));
    assert!(apart.within(4, &[vec!["SCRIPT LOAD return(1)".to_owned()]]).contains(DIGEST));
    apart
}

/// `request` sends a command so many times, or declines it.
fn check(listed: &str, request: impl Fn(&Command, &[String], usize) -> Option<Vec<String>>) {
    let mut apart = near();
    let mut growing = BTreeSet::new();
    let mut tried = 0;
    for command in commands::table::all() {
        let words = |count| words_of(command, &format!("{}:{count}:#:", command.name));
        let [Some(ten), Some(hundred)] = [10, 100].map(|count| request(command, &words(count), count)) else {
            continue;
        };
        if !(command.run.is_keyed() || command.notifies() || matches!(command.run, Run::Script(_))) {
            continue;
        }
        tried += 1;
        let limit = apart.count(&[ten], FOR_TEN_MAX).map(|counted| counted.round_trips + SLACK);
        if limit.and_then(|limit| apart.count(&[hundred], limit)).is_none() {
            growing.insert(command.name);

            // Its requests are still running.
            apart = near();
        }
    }
    assert!(tried > 200, "only {tried} commands");
    let listed: BTreeSet<&str> = listed.split_whitespace().collect();
    let new: Vec<_> = growing.difference(&listed).collect();
    let mended: Vec<_> = listed.difference(&growing).collect();
    assert!(
        new.is_empty() && mended.is_empty(),
        "round trips grow for {new:?}, and no longer for {mended:?}"
    );
}

#[test]
fn in_a_pipeline() {
    check("", |command, words, count| {
        let argv: Vec<&[u8]> = words.iter().map(String::as_bytes).collect();

        let line = words.join(" ").replacen("evalsha 1", &format!("evalsha {DIGEST}"), 1).replacen(
            "evalsha_ro 1",
            &format!("evalsha_ro {DIGEST}"),
            1,
        );
        // One that blocks waits out its timeout before the next begins, as in Redis.
        (!command.may_block(Args::new(&argv))).then(|| repeated(count, &[&line]))
    });
}

#[test]
fn in_a_multi() {
    check("", |command, words, count| {
        let lines = [vec!["MULTI".to_owned()], repeated(count, &[&words.join(" ")]), vec!["EXEC".to_owned()]];
        (!command.flags.has(Flags::NO_MULTI)).then(|| lines.concat())
    });
}

#[test]
fn in_the_loop_of_a_script() {
    // A guess would bias RANDOMKEY.
    check("randomkey", |command, words, count| {
        let arguments = words.join("','").replace('#', "'..i..'");
        let body = format!("for i = 1, {count} do local reply = redis.pcall('{arguments}') end");
        (!command.flags.has(Flags::NOSCRIPT)).then(|| vec![eval(&body, &[])])
    });
}

/// The guess for a tested reply goes to each part of the command, whose result may be of quite another type.
#[test]
fn with_any_test_of_its_reply() {
    let mut apart = near();
    let rows = commands::table::all().iter().filter(|it| it.run.is_keyed() && !it.flags.has(Flags::NOSCRIPT));
    let with_more_keys = [
        "mget @a @b @c",
        "msetnx @a 1 @b 1",
        "exists @a @b @c",
        "sunionstore @a @b @c",
        "lmpop 3 @a @b @c left",
        "blmove @a @b left right 1",
        "bzpopmin @a @b @c 1",
        "xread streams @a @b $ $",
    ];
    for line in rows.map(|it| words_of(it, "@").join(" ")).chain(with_more_keys.map(str::to_owned)) {
        let call = format!("redis.pcall('{}')", line.replace(' ', "','").replace('@', "k'..i..'"));
        for test in ["== 1", "== 0", "== -7", ""] {
            // A table hides the test.
            let [guessed, plain] = [call.clone(), format!("({{{call}}})[1]")].map(|reply| {
                let body =
                    format!("local n = 0 for i = 1, 6 do if {reply} {test} then n = n + 1 end end return n");
                apart.within(40, &[vec!["FLUSHALL".to_owned(), eval(&body, &[])]])
            });
            assert_eq!(guessed, plain, "{line} {test}");
        }
    }
}
