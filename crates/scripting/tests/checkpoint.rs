//! What functions have done to the variables of their libraries can be undone.

use protocol::{Reply, Value};
use scripting::{Engine, Host, Level, Libraries, Settings, Tick};

struct Alone;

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
}

/// The replies of a function with this body: to two calls, and to a third once the second and another are undone.
fn replies(body: &str) -> [Value; 3] {
    let mut engine = Engine::new(Settings::default());
    let code = format!(
        "#!lua name=lib\nlocal n, t, u = 0, {{inner = {{}}}} t.outer = t local function count() n = n + 1 return n end \
         redis.register_function('f', function() {body} end)"
    );
    let library = Libraries::new().load(&mut engine, code.as_bytes(), false, &mut Alone).unwrap();
    let call = |engine: &mut Engine| engine.call(&library, b"f", &[], &[], &mut Alone).unwrap();
    let first = call(&mut engine);
    engine.set_checkpoint(true);
    let second = call(&mut engine);
    call(&mut engine);
    engine.roll_back();
    [first, second, call(&mut engine)]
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
        assert_eq!(replies(body), [1, 2, 2].map(Value::Integer), "{body}");
    }
}

#[test]
fn a_library_that_keeps_a_coroutine_is_loaded_again() {
    let body =
        "u = u or coroutine.wrap(function() while true do coroutine.yield(count()) end end) return u()";
    assert_eq!(replies(body), [1, 2, 1].map(Value::Integer));
}
