//! Compiles Lua 5.1.5 from the crate `lua-src`, with Redis's fixes to its own copy (as of Redis 8.0.6).
//!
//! Fixes that are not in [`PATCHES`] or the compiler flags are unreachable here, or made elsewhere:
//!
//! - CVE-2014-5461 (the stack of a vararg function): `lua-src` has the correction.
//! - CVE-2022-24735, CVE-2022-24736, CVE-2025-46818 (writable globals and metatables): see `src/sandbox.rs`.
//! - CVE-2024-46981 (finalizers when a state is closed): a script cannot make one, for it has no `newproxy`.
//! - CVE-2021-32626 (stack overflow in reply conversion): see `src/bridge.rs` and `src/limits.rs`.
//! - CVE-2018-11218, CVE-2018-11219, CVE-2020-14147, CVE-2022-24834, CVE-2024-31449: `cjson`, `cmsgpack`,
//!   `struct` and `bit` are written in Rust here.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

/// A text that occurs exactly once in a file of Lua, and what takes its place.
struct Patch {
    file: &'static str,
    old: &'static str,
    new: &'static str,
}

const PATCHES: &[Patch] = &[
    // Lua hashes at most 32 bytes of a string, so long strings can collide. Hash all bytes, eight at a time.
    Patch {
        file: "lstring.c",
        old: "  size_t step = (l>>5)+1;",
        new: "  const size_t step = 1;
  size_t rest;
  unsigned long long wide = l, word;
  for (rest = l; rest >= 32; rest -= sizeof word) {
    memcpy(&word, str + rest - sizeof word, sizeof word);
    wide = (wide ^ word) * 0x9e3779b97f4a7c15ULL;
    wide ^= wide >> 32;
  }
  h = cast(unsigned int, wide);",
    },
    Patch { file: "lstring.c", old: "for (l1=l; l1>=step;", new: "for (l1=rest; l1>=step;" },
    // Scripts convert counters and times at every run, and `strtod` and `sprintf` are slow for them.
    Patch {
        file: "lobject.c",
        old: "  *result = lua_str2number(s, &endptr);",
        new: "  long long whole = 0;
  int digits;
  for (digits = 0; digits < 15 && s[digits] >= '0' && s[digits] <= '9'; digits++)
    whole = 10 * whole + (s[digits] - '0');
  *result = cast_num(whole);
  if (digits > 0 && s[digits] == 0) return 1;
  *result = lua_str2number(s, &endptr);",
    },
    Patch {
        file: "lvm.c",
        old: "    lua_number2str(s, n);",
        new: "    if (n >= 1 && n < 1e14 && n == cast_num((long long)n)) {
      char *const end = s + sizeof s, *first = end;
      long long rest;
      for (rest = (long long)n; rest > 0; rest /= 10) *--first = cast(char, '0' + rest % 10);
      setsvalue2s(L, obj, luaS_newlstr(L, first, end - first));
      return 1;
    }
    lua_number2str(s, n);",
    },
    // Whether the top of the stack is like a table from `lua_createtable(L, n, 0)`, apart from its values.
    Patch {
        file: "ltable.c",
        old: "void luaH_free (",
        new: "LUA_API int lua_isplainarray (lua_State *L, int n) {
  const Table *t = ttistable(L->top - 1) ? hvalue(L->top - 1) : NULL;
  return t != NULL && t->metatable == NULL && t->node == dummynode && t->sizearray == n;
}

void luaH_free (",
    },
    // Whether the caller of the running C function discards its results.
    Patch {
        file: "lapi.c",
        old: "LUA_API int lua_gettop (",
        new: "LUA_API int lua_isstatement (lua_State *L) {
  return L->ci->nresults == 0;
}

LUA_API int lua_gettop (",
    },
    // Where the running C function was called. If the next instruction tests its result, also which outcome has more
    // code behind it: 1 if it equals `number`, 2 if it does not, 3 if it is true and no variable keeps it. Else 0.
    // The first two are 5 and 6 if no variable keeps it.
    Patch {
        file: "ldebug.c",
        old: "LUA_API int lua_getstack (",
        new: "/* Whether the instructions that a conditional jump skips are the way on, and no early return or a `false`. */
static int leads_on (const Proto *p, int jump) {
  const int skipped = GETARG_sBx(p->code[jump]), end = jump + skipped;
  if (skipped <= 0) return 1;
  if (GET_OPCODE(p->code[end]) == OP_LOADBOOL && GETARG_C(p->code[end])) return 0;
  return GET_OPCODE(p->code[end]) != OP_RETURN || skipped >= p->sizecode - end;
}

LUA_API int lua_callsite (lua_State *L, unsigned *site, lua_Number *number) {
  const CallInfo *caller = L->ci - 1;
  if (!isLua(caller)) return 0;
  const Proto *p = ci_func(caller)->l.p;
  const int pc = pcRel(caller->savedpc, p), result = GETARG_A(p->code[pc]);
  *site = (unsigned)p->linedefined << 16 ^ (unsigned)(pc + 1);
  if (GET_OPCODE(p->code[pc]) != OP_CALL || L->ci->nresults != 1) return 0;
  const Instruction test = p->code[pc + 1];
  const int a = GETARG_A(test), b = GETARG_B(test), c = GETARG_C(test), other = b == result ? c : b;
  if (GET_OPCODE(test) == OP_TEST && a == result)
    return leads_on(p, pc + 2) != c && luaF_getlocalname(p, result + 1, pc + 1) == NULL ? 3 : 0;
  if (GET_OPCODE(test) != OP_EQ || (b != result && c != result) || !ISK(other)) return 0;
  if (!ttisnumber(&p->k[INDEXK(other)])) return 0;
  *number = nvalue(&p->k[INDEXK(other)]);
  return (leads_on(p, pc + 2) != a ? 1 : 2) + (luaF_getlocalname(p, result + 1, pc + 1) == NULL ? 4 : 0);
}

LUA_API int lua_getstack (",
    },
    // CVE-2025-49844: the collector could free a chunk's name during parsing. Keep it on the stack.
    Patch {
        file: "lparser.c",
        old: "  luaX_setinput(L, &lexstate, z, luaS_new(L, name));",
        new: "  setsvalue2s(L, L->top, luaS_new(L, name));
  incr_top(L);
  luaX_setinput(L, &lexstate, z, rawtsvalue(L->top - 1));",
    },
    Patch { file: "lparser.c", old: "  return funcstate.f;", new: "  L->top--;\n  return funcstate.f;" },
    // CVE-2025-46819: an early error read an uninitialised token; a long bracket's `=` count could overflow.
    Patch { file: "llex.c", old: "  ls->linenumber = 1;", new: "  ls->linenumber = 1;\n  ls->t.token = 0;" },
    Patch {
        file: "llex.c",
        old: "    count++;",
        new: "    if (++count > INT_MAX / 4) luaX_lexerror(ls, \"invalid long string delimiter\", 0);",
    },
    // CVE-2015-4335: bytecode can escape any sandbox. `src/base.rs` refuses it first, with Redis's error.
    Patch {
        file: "ldo.c",
        old: "(c == LUA_SIGNATURE[0]) ? luaU_undump : luaY_parser",
        new: "(void)c, luaY_parser",
    },
];

fn main() -> Result<(), Box<dyn Error>> {
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("cargo sets OUT_DIR")?);
    let (original, patched) = (find_sources(&out.join("original"))?, out.join("patched"));
    fs::create_dir_all(&patched)?;
    let mut core = Vec::new();
    let mut sources = Vec::new();
    for entry in fs::read_dir(&original)? {
        let name = entry?.file_name();
        let mut text = fs::read_to_string(original.join(&name))?;
        for patch in PATCHES.iter().filter(|patch| name == patch.file) {
            if text.matches(patch.old).count() != 1 {
                return Err(format!("{} does not have {:?} exactly once", patch.file, patch.old).into());
            }
            text = text.replace(patch.old, patch.new);
        }
        let path = patched.join(&name);
        fs::write(&path, &text)?;
        if path.extension().is_some_and(|extension| extension == "c") {
            match text.contains("#define LUA_CORE") {
                true => core.push(format!("#include \"{}\"\n", name.display())),
                false => sources.push(path),
            }
        }
    }
    sources.sort();
    // The core is one translation unit, so that its many small functions can be inlined.
    core.sort();
    // `stdio.h` declares `getline`, which Lua later defines as a macro.
    fs::write(patched.join("core.c"), format!("#include <stdio.h>\n{}", core.concat()))?;
    cc::Build::new()
        .file(patched.join("core.c"))
        .files(sources)
        .define("LUA_USE_LINUX", None)
        // CVE-2025-46817: `unpack` and table look-ups have overflow checks that need wrapping integers.
        .flag("-fwrapv")
        .warnings(false)
        // mlua comes after this crate on the linker's command line.
        .link_lib_modifier("+whole-archive")
        .try_compile("lua")?;
    println!("cargo::rerun-if-changed=build.rs");
    Ok(())
}

/// The directory with Lua's sources. `lua-src` does not expose it, so it is read from `-MD` output.
#[allow(unsafe_code)]
fn find_sources(scratch: &Path) -> Result<PathBuf, Box<dyn Error>> {
    let flags = env::var("CFLAGS").unwrap_or_default();
    // SAFETY: this program has no other thread.
    unsafe { env::set_var("CFLAGS", format!("{flags} -MD")) };
    let built =
        lua_src::Build::new().out_dir(scratch).opt_level("0").debug(false).try_build(lua_src::Lua51)?;
    for entry in fs::read_dir(built.lib_dir())? {
        let path = entry?.path();
        if path.to_string_lossy().ends_with("lapi.d") {
            // A rule of make: spaces and line ends within it are escaped.
            let rule = fs::read_to_string(path)?.replace("\\ ", "\0");
            let source = rule.split_whitespace().find_map(|file| file.strip_suffix("lapi.c"));
            return Ok(source.ok_or("the compiler has not read lapi.c")?.replace('\0', " ").into());
        }
    }
    Err("the C compiler has not listed its inputs: it must know -MD, as gcc and clang do".into())
}
