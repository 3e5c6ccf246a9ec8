//! A host learns from the bytecode what a script does with a reply.

use protocol::Reply;
use scripting::{CallSite, Engine, Host, Level, Script, Settings, Tick, Usage};

#[derive(Default)]
struct Sites(Vec<CallSite>);

impl Host for Sites {
    fn call(&mut self, _words: &[&[u8]], reply: &mut Reply<'_>) {
        reply.integer(1);
    }

    fn call_from(&mut self, site: &dyn Fn() -> CallSite, words: &[&[u8]], reply: &mut Reply<'_>) {
        self.0.push(site());
        self.call(words, reply);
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

/// In the body, `@` stands for a call, and `...` for some work.
fn sites_of(body: &str) -> Vec<CallSite> {
    let body = body.replace('@', "redis.call('X')").replace("...", "local t = {math.abs(1), math.abs(2)}");
    let (mut engine, mut host) = (Engine::new(Settings::default()), Sites::default());
    engine.eval(&Script::new(body.as_bytes()).unwrap(), &[], &[], &mut host).unwrap();
    host.0
}

#[test]
fn a_test_tells_the_reply_that_leads_on() {
    let compared = |leading_on, other, only_with| Usage::Compared { leading_on, other, only_with };
    for (body, usage) in [
        ("@", Usage::Discarded),
        ("return @", Usage::Unknown),
        ("pcall(redis.call, 'X')", Usage::Unknown),
        ("if @ == 1 then ... end", compared(1, 0, Some(1))),
        ("if 0 == @ then ... end", compared(0, 1, Some(0))),
        ("if @ ~= 0 then ... end", compared(1, 0, Some(0))),
        ("if @ == 1 then return 0 end ...", compared(0, 1, Some(1))),
        ("if @ ~= 7 then return 0 end ...", compared(7, 0, Some(7))),
        ("if @ == 1 then ... return 1 end return 0", compared(1, 0, Some(1))),
        ("local is_empty = @ == 0", compared(0, 1, Some(0))),
        ("local n = @ if n == -2 then ... end", compared(-2, 0, None)),
        ("local a, n = 1, @ if 1 == n then ... end", compared(1, 0, None)),
        ("local n = @ repeat if n == 1 then ... end until true", compared(1, 0, None)),
        ("repeat until @ == 1", compared(1, 0, Some(1))),
        ("if @ == 0.5 or @ == 1e9 then ... end", Usage::Unknown),
        ("if @ == 'a' or @ == ARGV[1] then ... end", Usage::Unknown),
        ("if @ then ... end", Usage::Tested),
        ("if not @ then return 0 end ...", Usage::Tested),
        ("if not @ then ... end", Usage::Unknown),
        ("if @ then return 0 end ...", Usage::Unknown),
        // The script would go on with a value that is made up.
        ("local value = @ if value then ... end", Usage::Unknown),
        ("local value = @ or 0", Usage::Unknown),
    ] {
        let sites = sites_of(body);
        assert!(!sites.is_empty() && sites.iter().all(|it| it.usage == usage), "{body}: {sites:?}");
    }
}

#[test]
fn each_place_has_its_own_id() {
    let ids = sites_of("local function f() local a = @ end\nf() local b = @ f()").into_iter().map(|it| it.id);
    assert!(matches!(Vec::from_iter(ids)[..], [first, second, third] if first == third && first != second));
}
