//! Random scripts whose keys, arguments and control flow depend on earlier replies.

use crate::differential::link::Words;
use stdx::Random;

/// Keys of each type. So few that scripts meet each other's.
const KEYS: u64 = 6;
const DEPTH_MAX: u32 = 3;

/// `n` is a digest of the replies so far, and `r` adds one to it.
const PROLOGUE: &str = "local c, p, n = redis.call, redis.pcall, tonumber(ARGV[1]) \
    local function r(x) \
      if type(x) == 'table' then x = x.ok or x.err and x.err:sub(1, 3) or #x .. tostring(x[1]) end \
      n = (n * 31 + tonumber(redis.sha1hex(tostring(x)):sub(1, 4), 16)) % 9973 return x end";

/// In these, `$` and a letter stand for a key of that type, and `@` for a number.
const CALLS: &[&str] = &[
    "'GET', $s",
    "'SET', $s, @",
    "'SET', $s, @, 'NX'",
    "'INCRBY', $s, @",
    "'GETDEL', $s",
    "'MGET', $s, $s",
    "'MSETNX', $s, @, $s, @",
    "'COPY', $s, $s, 'REPLACE'",
    "'RENAME', $s, $s",
    "'EXISTS', $s, $l, $h",
    "'DEL', $s, $z",
    "'UNLINK', $l",
    "'EXPIRE', $h, 100000",
    "'PERSIST', $h",
    "'RPUSH', $l, @",
    "'LPOP', $l",
    "'LRANGE', $l, -2, -1",
    "'LMOVE', $l, $l, 'LEFT', 'RIGHT'",
    "'LMPOP', 1, $l, 'LEFT'",
    "'SORT', $l, 'BY', 'nosort', 'GET', 's*'",
    "'HSET', $h, @, @",
    "'HINCRBY', $h, @, 1",
    "'HGET', $h, @",
    "'ZADD', $z, @, @",
    "'ZRANGE', $z, 0, 1",
    "'ZPOPMIN', $z",
    "'ZUNIONSTORE', $z, 2, $z, $z, 'AGGREGATE', 'MAX'",
    "'SADD', $t, @",
    "'SMOVE', $t, $t, @",
    "'SUNIONSTORE', $t, $t, $t",
    "'SINTERCARD', 2, $t, $t",
    "'PUBLISH', 'news', @",
];
const RARE_CALLS: &[&str] = &["'HLEN', $s", "'INCR', $l", "'DBSIZE'", "'SET', 'private', @", "'GET'"];
const CONDITIONS: &[&str] = &[
    "n % 2 == 0",
    "n % 3 > 0",
    "r(c('EXISTS', $s)) == 1",
    "r(c('LLEN', $l)) > 1",
    "r(c('HGET', $h, @))",
    "r(c('SISMEMBER', $t, @)) == 0",
];
/// `?` stands for a condition, `!` for a call, and `{}` for a block.
const COMPOUNDS: &[&str] = &[
    "if ? then {} end",
    "if ? then {} else {} end",
    "if ? then {} return n end",
    "for i = 1, 1 + n % 4 do {} end",
    "for _, id in ipairs(c('LRANGE', $l, 0, 3)) do r(id) {} end",
    "for i = 1, 5 do if not r(c('LPOP', $l)) then break end {} end",
];
const RARE_COMPOUNDS: &[&str] = &[
    "for i = 1, 80 do r(p(!)) end",
    "do local at, k = '0', 0 repeat local page = c('SCAN', at, 'MATCH', 't[0-9]', 'COUNT', 3) at = page[1] \
       for _, key in ipairs(page[2]) do k = k + c('DEL', key) end until at == '0' r(k) end",
];

fn pick<'a>(random: &mut Random, usual: &[&'a str], rare: &[&'a str]) -> &'a str {
    let from = if !rare.is_empty() && random.chance(0.04) { rare } else { usual };
    from[random.below(from.len() as u64) as usize]
}

fn number(random: &mut Random) -> String {
    let fixed = random.below(KEYS);
    if random.chance(0.5) { fixed.to_string() } else { format!("(n + {fixed}) % {KEYS}") }
}

fn expand(template: &str, depth: u32, random: &mut Random) -> String {
    let (mut out, mut rest) = (String::new(), template.chars());
    while let Some(symbol) = rest.next() {
        out += &match symbol {
            '$' => format!("'{}' .. {}", rest.next().unwrap_or('s'), number(random)),
            '@' => number(random),
            '?' => expand(pick(random, CONDITIONS, &[]), depth, random),
            '!' => expand(pick(random, CALLS, RARE_CALLS), depth, random),
            '{' if rest.next().is_some() => block(depth + 1, random),
            other => other.to_string(),
        };
    }
    out
}

fn block(depth: u32, random: &mut Random) -> String {
    let statement = |random: &mut Random| {
        let template = match random.below(8) {
            0..=2 if depth < DEPTH_MAX => pick(random, COMPOUNDS, RARE_COMPOUNDS),
            3 => "c(!)",
            4 => "p(!)",
            5 => "r(c(!))",
            _ => "r(p(!))",
        };
        expand(template, depth, random)
    };
    Vec::from_iter((0..=random.below(3)).map(|_| statement(random))).join(" ")
}

/// A script that takes one number, and returns one or fails.
pub(super) fn script(random: &mut Random) -> String {
    format!("{PROLOGUE} {} {} return n", block(0, random), block(0, random))
}

/// The same, but it never fails, and returns its place among all such scripts before its result.
pub(super) fn with_turn(script: &str) -> String {
    format!("local ok, n = pcall(function() {script} end) return {{redis.call('INCR', 'turn'), ok and n}}")
}

/// The commands that read all that such scripts write.
pub(super) fn reads() -> Vec<Words> {
    let lines =
        ["GET s@", "LRANGE l@ 0 -1", "HGETALL h@", "ZRANGE z@ 0 -1 WITHSCORES", "SORT t@", "GET private"];
    let line = |line: &str, key: u64| super::words(&line.replace('@', &key.to_string()));
    (0..KEYS).flat_map(|key| lines.map(|it| line(it, key))).collect()
}
