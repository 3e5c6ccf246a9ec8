//! Regular expressions in filters, in the syntax of the `regex` crate as in RedisJSON.
//!
//! Compiling and matching are paid from the command's budget. A lazy DFA matches in linear time until its
//! cache is full; from then on the NFA is simulated, at the price of its worst case.

use super::Work;
use crate::error::{CommandError, Outcome};
use regex_automata::Input;
use regex_automata::hybrid::dfa::{self, DFA};
use regex_automata::nfa::thompson::pikevm::{self, PikeVM};
use regex_automata::nfa::thompson::{NFA, WhichCaptures};

const PATTERN_BYTES_MAX: usize = 1024;
const COMPILED_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Compiled patterns that a command keeps. There are many only if they come from the document.
const KEPT_MAX: usize = 8;
/// What parsing costs per byte of a pattern.
const PARSE_STEPS: usize = 100;
/// The same for one with flags and classes: folding the case of a Unicode class takes milliseconds.
const FOLDING_STEPS: usize = 20_000;

/// Patterns, each with its automata if it is valid.
#[derive(Default)]
pub(super) struct Regexes(Vec<(Vec<u8>, Option<Box<Compiled>>)>);

struct Compiled {
    lazy: Option<(DFA, dfa::Cache)>,
    simulation: (PikeVM, pikevm::Cache),
}

/// Whether the pattern matches anywhere in the text. An invalid pattern matches nothing (RFC 9535).
pub(super) fn is_match(pattern: &[u8], text: &[u8], work: &mut Work) -> Outcome<bool> {
    work.spend_on_bytes(pattern.len())?;
    let (pattern, mut compiled) = match work.regexes.0.iter().position(|(kept, _)| kept == pattern) {
        Some(at) => work.regexes.0.remove(at),
        None => compile(pattern, work).map(|compiled| (pattern.to_vec(), compiled))?,
    };
    let outcome = compiled.as_mut().map_or(Ok(false), |compiled| compiled.is_match(text, work));
    work.regexes.0.insert(0, (pattern, compiled));
    work.regexes.0.truncate(KEPT_MAX);
    outcome
}

fn compile(pattern: &[u8], work: &mut Work) -> Outcome<Option<Box<Compiled>>> {
    let too_large = || {
        CommandError::Echo(format!(
            "regex limit exceeded: a pattern has at most {PATTERN_BYTES_MAX} bytes, and {} MiB when compiled",
            COMPILED_BYTES_MAX >> 20
        ))
    };
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(too_large());
    }
    let pattern = String::from_utf8_lossy(pattern);
    let may_fold = pattern.contains("(?") && pattern.contains(['[', '\\']);
    work.spend((1 + pattern.len()) * if may_fold { FOLDING_STEPS } else { PARSE_STEPS })?;
    let config =
        NFA::config().nfa_size_limit(Some(COMPILED_BYTES_MAX)).which_captures(WhichCaptures::Implicit);
    let simulation = match PikeVM::builder().thompson(config).build(&pattern) {
        Ok(simulation) => simulation,
        Err(error) if error.size_limit().is_some() => return Err(too_large()),
        Err(_) => return Ok(None),
    };
    work.spend(simulation.get_nfa().memory_usage())?;
    let config = DFA::config().unicode_word_boundary(true).minimum_cache_clear_count(Some(0));
    let lazy = DFA::builder().configure(config).build_from_nfa(simulation.get_nfa().clone()).ok();
    let lazy_cache = lazy.as_ref().map(DFA::create_cache);
    let cache = simulation.create_cache();
    Ok(Some(Box::new(Compiled { lazy: lazy.zip(lazy_cache), simulation: (simulation, cache) })))
}

impl Compiled {
    fn is_match(&mut self, text: &[u8], work: &mut Work) -> Outcome<bool> {
        if let Some((dfa, cache)) = &mut self.lazy {
            let before = cache.memory_usage();
            let found = dfa.try_search_fwd(cache, &Input::new(text).earliest(true));
            work.spend(1 + text.len() / 4 + cache.memory_usage().saturating_sub(before))?;
            if let Ok(found) = found {
                return Ok(found.is_some());
            }
        }
        let (simulation, cache) = &mut self.simulation;
        work.spend((1 + text.len()) * simulation.get_nfa().states().len())?;
        Ok(simulation.is_match(cache, text))
    }
}
