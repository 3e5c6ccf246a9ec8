//! Where methods live, and how functions take their parameters. Tests are exempt from both rules.

use super::layers::place;
use super::modules::Crate;

/// Inherent `impl` blocks that are neither in the module that defines their type nor below it.
pub(super) fn misplaced_impls(tree: &Crate) -> Vec<String> {
    let mut findings = Vec::new();
    for (path, module) in &tree.modules {
        for subject in module.impls.iter().filter(|subject| !subject.is_test) {
            let at = format!("{}:{}: `impl {}`", module.file, subject.line, subject.path.join("::"));
            match tree.resolve(path, &subject.path).as_deref() {
                Some([home @ .., _]) if path.starts_with(home) => {}
                // A subject may extend a type of the layer that it is in, but keeps its methods off `Shared`.
                Some([home @ .., _]) if home != ["shared"] && place(tree, path).starts_with(home) => {}
                Some([home @ .., _]) => {
                    findings.push(format!("{at} outside its type's module `{}`", home.join("::")));
                }
                // The type comes out of a macro: here, unless it was imported.
                _ if subject.path.len() == 1 && !module.imports(&subject.path[0]) => {}
                _ => findings.push(format!("{at} outside the module whose macro call defines its type")),
            }
        }
    }
    findings
}

/// A tuple hides from clippy how many parameters a function has, and from its callers what they mean.
pub(super) fn tuple_parameters(tree: &Crate) -> Vec<String> {
    let mut findings = Vec::new();
    for module in tree.modules.values() {
        for function in module.tuple_functions.iter().filter(|function| !function.is_test) {
            findings.push(format!(
                "{}:{}: `{}` has a tuple pattern as a parameter; use plain parameters or a struct",
                module.file,
                function.line,
                function.path.concat()
            ));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inherent_impls_stay_in_or_below_the_module_of_their_type() {
        let home = "pub struct T; impl T {} mod below { impl super::T {} } id!(Id); impl Id {}";
        for (other, count) in [
            ("use crate::home::T; impl T {}", 1),
            ("impl crate::T {}", 1),
            ("use super::*; impl<'a> T<'a> {}", 1),
            ("use crate::T as U; impl U {}", 1),
            ("use crate::home::Id; impl Id {}", 1),
            ("impl Clone for crate::T {}", 0),
            ("struct T; impl T {}", 0),
            ("#[cfg(test)] impl crate::T {}", 0),
        ] {
            let sources =
                [("lib.rs", "mod home; mod other; use home::T;"), ("home.rs", home), ("other.rs", other)];
            assert_eq!(misplaced_impls(&Crate::of("any", &sources)).len(), count, "{other}");
        }
        let above = "mod home { pub struct T; } impl home::T {}";
        assert_eq!(misplaced_impls(&Crate::of("any", &[("lib.rs", above)])).len(), 1);
    }

    #[test]
    fn only_closures_and_tests_may_take_tuple_patterns() {
        for (source, count) in [
            ("fn f((a, b): (u8, u8)) {}", 1),
            ("impl T { fn f(&self, &(a, _): &Pair) {} }", 1),
            ("trait T { fn f(pair @ (a, _): Pair) {} }", 1),
            ("fn f(Id(id): Id) { g(|(a, b)| a + b); }", 0),
            ("#[cfg(test)] mod tests;", 0),
        ] {
            let sources = [("lib.rs", source), ("tests.rs", "fn f((a, b): Pair) {}")];
            assert_eq!(tuple_parameters(&Crate::of("any", &sources)).len(), count, "{source}");
        }
    }
}
