//! Removes duplicate arguments.

use smallvec::SmallVec;
use stdx::hash::BytesSet;

/// Up to this many arguments are compared pairwise; more go through a hash set.
const COMPARED_MAX: usize = 16;

/// The first occurrence of each argument, in order.
pub(crate) fn distinct<'a>(argv: impl Iterator<Item = &'a [u8]>) -> SmallVec<&'a [u8], 4> {
    let mut first: SmallVec<&[u8], 4> = SmallVec::new();
    let mut seen: Option<BytesSet<&[u8]>> = None;
    for arg in argv {
        let is_new = if first.len() < COMPARED_MAX {
            !first.contains(&arg)
        } else {
            seen.get_or_insert_with(|| first.iter().copied().collect()).insert(arg)
        };
        if is_new {
            first.push(arg);
        }
    }
    first
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_word_comes_once() {
        for count in [0, 3, 15, 16, 17, 40] {
            let texts: Vec<String> = (0..count * 2).map(|number| (number % count).to_string()).collect();
            let argv = distinct(texts.iter().map(|text| text.as_bytes()));
            let expected: Vec<&[u8]> = texts[..count].iter().map(|text| text.as_bytes()).collect();
            assert_eq!(argv[..], expected);
        }
    }
}
