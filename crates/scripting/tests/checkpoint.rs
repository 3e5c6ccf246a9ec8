//! What functions have done to the variables of their libraries can be undone.

use protocol::{Reply, Value};
use scripting::{Engine, Host, Level, Libraries, Settings, Tick};

/// With the number of times that it was asked to rule out a roll back.
#[derive(Default)]
struct Alone(u32);

impl Host for Alone {
    fn call(&mut self, _words: &[&[u8]], reply: &mut Reply<'_>) {
        reply.ok();
    }

    fn acl_check(&mut self, _words: &[&[u8]]) -> Option<bool> {
        Some(true)
    }

    fn log(&mut self, _level: Level, _text: &[u8]) {}

    fn clock(&mut self) -> std::time::Duration {
        std::time::Duration::ZERO
    }

    fn tick(&mut self) -> Tick {
        Tick::Continue
    }

    fn rule_out_roll_back(&mut self) -> bool {
        self.0 += 1;
        true
    }
}

/// The replies of a function with this body: to two calls, and to a third once the second and another are undone.
/// Also how many of the calls were said to be final.
fn replies(body: &str) -> ([Value; 3], u32) {
    let (mut engine, mut host) = (Engine::new(Settings::default()), Alone::default());
    let code = format!(
        "#!lua name=lib\nlocal n, t, u = 0, {{inner = {{}}}} t.outer = t local function count() n = n + 1 return n end \
         redis.register_function('f', function() {body} end)"
    );
    let library = Libraries::new().load(&mut engine, code.as_bytes(), false, &mut host).unwrap();
    let mut call = |engine: &mut Engine| engine.call(&library, b"f", &[], &[], &mut host).unwrap();
    let first = call(&mut engine);
    engine.set_checkpoint(true);
    let second = call(&mut engine);
    call(&mut engine);
    engine.roll_back();
    ([first, second, call(&mut engine)], host.0)
}

#[test]
fn variables_are_as_they_were_at_the_checkpoint() {
    for body in [
        "n = n + 1 return n",
        "return count()",
        "table.insert(t.outer.inner, false) return #t.inner",
        "u = {before = u, depth = (u and u.depth or 0) + 1} return u.depth",
        "local had = t.once t.once = count() == 1 or nil return had and 2 or n",
        "local before = u u = function() return before and before() + 1 or 1 end return u()",
        "local depth = (t.depth or 0) + 1 setmetatable(t, {__index = {depth = depth}, __newindex = error}) return depth",
        "u = u or {cjson, string.gmatch('123', '.')} return tonumber(u[2]())",
    ] {
        assert_eq!(replies(body), ([1, 2, 2].map(Value::Integer), 0), "{body}");
    }
}

#[test]
fn the_host_is_told_of_variables_that_cannot_be_saved_and_they_stay() {
    for body in [
        "u = u or coroutine.wrap(function() while true do coroutine.yield(count()) end end) return u()",
        "for i = 1, 20000 do t[i] = i end return count()",
        "for i = 1, 20000 do local before = u u = function() return before end end return count()",
    ] {
        assert_eq!(replies(body), ([1, 2, 4].map(Value::Integer), 3), "{body}");
    }
}
