//! Lua's libraries on arguments of any bytes, and commands whose replies are any bytes: each call returns, raises an error or is ended
//! when it takes too long, as patterns can, and the interpreter serves the next one.
//!
//! The first byte is the length of the second argument; the others are the second and the first.
#![no_main]

use libfuzzer_sys::fuzz_target;
use protocol::{Reply, Value};
use scripting::{Engine, Host, Level, Script, Settings, Tick};
use std::cell::RefCell;
use std::time::{Duration, Instant};

const SCRIPT: &str = "
local text, format = ARGV[1], ARGV[2]
local ok, value = pcall(cjson.decode, text)
if ok then pcall(cjson.encode, value) pcall(cmsgpack.pack, value) end
pcall(cmsgpack.unpack, text)
pcall(struct.unpack, format, text)
pcall(struct.pack, format, text, 1, 2)
pcall(string.format, format, text, 1, 2)
pcall(string.find, text, format)
pcall(string.gsub, text, format, '%1')
pcall(bit.tohex, tonumber(text), tonumber(format))
pcall(redis.error_reply, text)
pcall(redis.call, text, format)
return text";

/// So long a script may run.
const RUN_MAX: Duration = Duration::from_millis(50);

struct Nobody {
    began: Instant,
    is_over: bool,
}

impl Host for Nobody {
    fn call(&mut self, words: &[&[u8]], reply: &mut Reply<'_>) {
        reply.raw(words[0]);
    }

    fn acl_check(&mut self, _words: &[&[u8]]) -> Option<bool> {
        None
    }

    fn log(&mut self, _level: Level, _text: &[u8]) {}

    fn clock(&mut self) -> Duration {
        Duration::ZERO
    }

    fn tick(&mut self) -> Tick {
        self.is_over = self.began.elapsed() > RUN_MAX;
        if self.is_over { Tick::Kill } else { Tick::Continue }
    }
}

thread_local! {
    static ENGINE: RefCell<Engine> = RefCell::new(Engine::new(Settings::default()));
}

fuzz_target!(|input: &[u8]| {
    let Some((length, rest)) = input.split_first() else { return };
    let (format, text) = rest.split_at(usize::from(*length).min(rest.len()));
    let script = Script::new(SCRIPT.as_bytes()).expect("it is short");
    let mut host = Nobody { began: Instant::now(), is_over: false };
    let answer = ENGINE.with_borrow_mut(|engine| engine.eval(&script, &[], &[text, format], &mut host));
    assert_eq!(answer.ok(), Some(Value::bulk(text)).filter(|_| !host.is_over));
});
