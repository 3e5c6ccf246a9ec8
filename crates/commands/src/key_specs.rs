//! Key specifications: how a row of the table describes its keys, and how they are found in the arguments.

use crate::flags::KeyFlags;

/// One range of keys among the arguments of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeySpec {
    /// Index of the first key, at least 1. For counted keys, the index of the count; for keys after a
    /// keyword, the first index at which the keyword may appear.
    pub first: u32,
    /// How the range is found from there.
    pub find: Find,
    /// What happens to these keys.
    pub flags: KeyFlags,
    /// The remark that COMMAND INFO prints, or empty.
    pub notes: &'static str,
}

/// How a range of keys is found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Find {
    /// From the first key to the last; a negative index counts from the end, -1 being the last argument.
    Range {
        /// Index of the last key.
        last: i32,
        /// Arguments from one key to the next.
        step: u32,
    },
    /// As many keys as the preceding argument says (ZUNION).
    Counted {
        /// Arguments from one key to the next.
        step: u32,
    },
    /// The argument after a keyword.
    Keyword {
        /// The keyword, in upper case.
        word: &'static str,
    },
    /// The first half of the arguments after a keyword (STREAMS), which follows all options.
    Halved {
        /// The keyword, in upper case.
        arg: &'static str,
        /// The options that take arguments, and how many.
        options: &'static [(&'static str, usize)],
    },
    /// All arguments after a keyword, which is searched for backwards, starting `first` from the end.
    Closing {
        /// The keyword, in upper case.
        arg: &'static str,
    },
    /// After the last occurrence of an option that may appear anywhere; unknown to COMMAND INFO.
    Option {
        /// The option, in upper case.
        arg: &'static str,
        /// The other options that take arguments, and how many.
        others: &'static [(&'static str, usize)],
    },
    /// Not in the arguments: derived from the content of other keys; unknown to COMMAND INFO.
    Nowhere,
}

impl KeySpec {
    /// One key at `index`.
    pub const fn at(index: u32, flags: KeyFlags) -> KeySpec {
        KeySpec::range(index, index as i32, flags)
    }

    /// Every argument from `first` to `last`.
    pub const fn range(first: u32, last: i32, flags: KeyFlags) -> KeySpec {
        KeySpec { first, find: Find::Range { last, step: 1 }, flags, notes: "" }
    }

    /// Every `step`-th argument from `first` to the end.
    pub const fn from(first: u32, step: u32, flags: KeyFlags) -> KeySpec {
        KeySpec { first, find: Find::Range { last: -1, step }, flags, notes: "" }
    }

    /// A key count at index `count`, followed by that many keys.
    pub const fn counted(count: u32, flags: KeyFlags) -> KeySpec {
        KeySpec { first: count, find: Find::Counted { step: 1 }, flags, notes: "" }
    }

    /// A count at index `count`, followed by that many pairs of key and value.
    pub const fn counted_pairs(count: u32, flags: KeyFlags) -> KeySpec {
        KeySpec { first: count, find: Find::Counted { step: 2 }, flags, notes: "" }
    }

    /// The key after a keyword that is at `from` or later.
    pub const fn keyword(from: u32, arg: &'static str, flags: KeyFlags) -> KeySpec {
        KeySpec { first: from, find: Find::Keyword { word: arg }, flags, notes: "" }
    }

    /// The first half of the arguments after a keyword that is at `from` or later and follows `options`.
    pub const fn halved(
        from: u32,
        arg: &'static str,
        options: &'static [(&'static str, usize)],
        flags: KeyFlags,
    ) -> KeySpec {
        KeySpec { first: from, find: Find::Halved { arg, options }, flags, notes: "" }
    }

    /// Adds a note for COMMAND INFO.
    pub const fn noted(self, notes: &'static str) -> KeySpec {
        KeySpec { notes, ..self }
    }

    /// First key, end and step, given the argument count and a getter for the arguments.
    pub(crate) fn resolve<'w>(
        &self,
        argc: usize,
        arg: &impl Fn(usize) -> Option<&'w [u8]>,
    ) -> (usize, usize, usize) {
        let first = self.first as usize;
        let is_arg =
            |at, name: &str| arg(at).is_some_and(|it: &[u8]| it.eq_ignore_ascii_case(name.as_bytes()));
        match self.find {
            Find::Range { last, step } => (first, range_end(last, argc), step as usize),
            Find::Counted { step } => {
                let count = arg(first).and_then(leading_number);
                let step = step as usize;
                // The range ends with its last key. If keys are missing, the handler reports the error.
                let span = count.and_then(|count| count.checked_mul(step));
                let end = span.and_then(|span| span.saturating_sub(step - 1).checked_add(first + 1));
                (first + 1, end.filter(|end| *end <= argc).unwrap_or(0), step)
            }
            // If the option is repeated, the last one counts.
            Find::Keyword { word: keyword } => match (first..argc).rev().find(|at| is_arg(*at, keyword)) {
                None => (first, 0, 1),
                Some(at) => (at + 1, (at + 2).min(argc), 1),
            },
            Find::Halved { arg: keyword, options } => {
                // An option's arguments may look like the keyword: a group may be called `streams`.
                let mut at = 1;
                while at < argc && !is_arg(at, keyword) {
                    let option = options.iter().find(|(name, _)| is_arg(at, name));
                    at += 1 + option.map_or(0, |(_, operands)| *operands);
                }
                if at < argc { (at + 1, at + 1 + (argc - at - 1) / 2, 1) } else { (first, 0, 1) }
            }
            Find::Closing { arg: keyword } => {
                match (1..(argc + 1).saturating_sub(first)).rev().find(|at| is_arg(*at, keyword)) {
                    Some(at) => (at + 1, argc, 1),
                    None => (1, 0, 1),
                }
            }
            Find::Option { arg: option, others } => {
                let (mut at, mut end) = (first, 0);
                while at + 1 < argc {
                    let other = others.iter().find(|(name, _)| is_arg(at, name));
                    if other.is_none() && is_arg(at, option) {
                        end = at + 2;
                        at += 1;
                    }
                    at += 1 + other.map_or(0, |(_, operands)| *operands);
                }
                (end.max(1) - 1, end, 1)
            }
            Find::Nowhere => (first, 0, 1),
        }
    }
}

pub(crate) fn range_end(last: i32, argc: usize) -> usize {
    match usize::try_from(last) {
        Ok(last) => (last + 1).min(argc),
        Err(_) => (argc + 1).saturating_sub(last.unsigned_abs() as usize),
    }
}

/// Where the keys of a command are: its key specifications.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Keys(pub &'static [KeySpec]);

impl Keys {
    /// No keys.
    pub const NONE: Keys = Keys(&[]);

    /// The specifications.
    pub fn specs(self) -> &'static [KeySpec] {
        self.0
    }

    /// First key, last key and step in COMMAND INFO's old form, which has only ranges; zeros if none.
    pub fn legacy(self) -> (i32, i32, i32) {
        let ranges = || {
            self.0.iter().filter_map(|spec| match spec.find {
                Find::Range { last, step } => Some((spec.first as i32, last, step as i32)),
                _ => None,
            })
        };
        let first = ranges().map(|(first, _, _)| first).min().unwrap_or(0);
        let open = ranges().map(|(_, last, _)| last).find(|last| *last < 0);
        let last = open.or_else(|| ranges().map(|(_, last, _)| last).max()).unwrap_or(0);
        (first, last, ranges().next().map_or(0, |(_, _, step)| step))
    }
}

/// Parses a key count as Redis's key lookup does: skips blanks and a plus, and stops at the first non-digit.
fn leading_number(arg: &[u8]) -> Option<usize> {
    if let [digit @ b'0'..=b'9'] = arg {
        return Some(usize::from(digit - b'0'));
    }
    let arg = arg.trim_ascii_start();
    let arg = arg.strip_prefix(b"+").unwrap_or(arg);
    let end = arg.iter().position(|byte| !byte.is_ascii_digit()).unwrap_or(arg.len());
    std::str::from_utf8(&arg[..end]).ok()?.parse().ok()
}

/// Most key specifications of a row.
pub(crate) const SPECS_MAX: usize = 3;

/// Indices of the keys of one command; see [`crate::Command::key_positions`].
#[derive(Clone, Debug)]
pub struct KeyIter {
    /// Next, end and step of each range.
    pub(crate) ranges: [(usize, usize, usize); SPECS_MAX],
    /// How many ranges there are.
    pub(crate) left: usize,
    /// The range that comes next.
    pub(crate) at: usize,
}

impl Iterator for KeyIter {
    type Item = usize;

    #[inline]
    fn next(&mut self) -> Option<usize> {
        while self.at < self.left {
            let (next, end, step) = &mut self.ranges[self.at];
            if *next < *end {
                let index = *next;
                *next += *step;
                return Some(index);
            }
            self.at += 1;
        }
        None
    }
}
