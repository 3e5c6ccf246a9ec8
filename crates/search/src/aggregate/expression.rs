//! The expressions of `APPLY` and `FILTER`. An operation on a missing value gives a missing value.

use crate::Result;
use crate::arguments::{shown, unsupported};
use crate::cell::{Cell, parse_number};
use crate::text::{take_until, take_word};
use std::cmp::Ordering;

const DEPTH_MAX: usize = 64;

type Unary = fn(&Cell) -> Option<Cell>;
type Binary = fn(&Cell, &Cell) -> Option<Cell>;

/// By precedence, the loosest first.
const OPERATORS: &[&[(&str, Binary)]] = &[
    &[("||", |a, b| truth(is_true(a) || is_true(b)))],
    &[("&&", |a, b| truth(is_true(a) && is_true(b)))],
    &[
        ("==", |a, b| truth(compare(a, b)?.is_eq())),
        ("!=", |a, b| truth(compare(a, b) != Some(Ordering::Equal))),
        ("<=", |a, b| truth(compare(a, b)?.is_le())),
        (">=", |a, b| truth(compare(a, b)?.is_ge())),
        ("<", |a, b| truth(compare(a, b)?.is_lt())),
        (">", |a, b| truth(compare(a, b)?.is_gt())),
    ],
    &[("+", |a, b| number(a.number()? + b.number()?)), ("-", |a, b| number(a.number()? - b.number()?))],
    &[
        ("*", |a, b| number(a.number()? * b.number()?)),
        ("/", |a, b| number(a.number()? / b.number()?)),
        ("%", |a, b| number(a.number()? % b.number()?)),
    ],
    &[("^", |a, b| number(a.number()?.powf(b.number()?)))],
];
const PREFIXES: [(&str, Unary); 2] = [("!", |it| truth(!is_true(it))), ("-", |it| number(-it.number()?))];
const FUNCTIONS: &[(&str, Unary)] = &[
    ("exists", |it| truth(!it.is_null())),
    ("abs", |it| number(it.number()?.abs())),
    ("ceil", |it| number(it.number()?.ceil())),
    ("floor", |it| number(it.number()?.floor())),
    ("exp", |it| number(it.number()?.exp())),
    ("log", |it| number(it.number()?.ln())),
    ("log2", |it| number(it.number()?.log2())),
    ("sqrt", |it| number(it.number()?.sqrt())),
    ("strlen", |it| number(text(it)?.len() as f64)),
    ("lower", |it| Some(Cell::Text(text(it)?.to_lowercase().into()))),
    ("upper", |it| Some(Cell::Text(text(it)?.to_uppercase().into()))),
];

#[derive(Debug)]
pub(super) enum Expression {
    Constant(Cell),
    Column(usize),
    Unary(Unary, Box<Expression>),
    /// From left to right. A list, so that a long one is not deep.
    Chain(Box<Expression>, Vec<(Binary, Expression)>),
}

impl Expression {
    /// `column` gives the position of a name.
    pub(super) fn parse(text: &str, column: &mut dyn FnMut(&str) -> Result<usize>) -> Result<Expression> {
        let mut parser = Parser { rest: text, column };
        let expression = parser.chain(0, 0)?;
        if parser.rest.trim().is_empty() { Ok(expression) } else { Err(parser.syntax_error()) }
    }

    pub(super) fn value(&self, row: &[Cell]) -> Cell {
        match self {
            Expression::Constant(constant) => constant.clone(),
            Expression::Column(at) => row[*at].clone(),
            Expression::Unary(apply, operand) => apply(&operand.value(row)).unwrap_or_default(),
            Expression::Chain(first, rest) => rest.iter().fold(first.value(row), |left, (apply, right)| {
                apply(&left, &right.value(row)).unwrap_or_default()
            }),
        }
    }
}

struct Parser<'a> {
    rest: &'a str,
    column: &'a mut dyn FnMut(&str) -> Result<usize>,
}

impl Parser<'_> {
    fn chain(&mut self, precedence: usize, depth: usize) -> Result<Expression> {
        let Some(operators) = OPERATORS.get(precedence) else { return self.operand(depth + 1) };
        let (first, mut rest) = (self.chain(precedence + 1, depth)?, Vec::new());
        while let Some((_, apply)) = operators.iter().find(|(token, _)| self.accept(token)) {
            rest.push((*apply, self.chain(precedence + 1, depth)?));
        }
        Ok(if rest.is_empty() { first } else { Expression::Chain(Box::new(first), rest) })
    }

    fn operand(&mut self, depth: usize) -> Result<Expression> {
        if depth > DEPTH_MAX {
            return Err(format!("an expression may nest {DEPTH_MAX} levels deep"));
        } else if let Some((_, apply)) = PREFIXES.iter().find(|(token, _)| self.accept(token)) {
            return Ok(Expression::Unary(*apply, Box::new(self.operand(depth + 1)?)));
        } else if self.accept("(") {
            return self.chain(0, depth).and_then(|inner| self.closed(")", inner));
        } else if self.accept("@") {
            return (self.column)(&take_word(&mut self.rest)).map(Expression::Column);
        } else if let Some((token, quote)) =
            [("'", '\''), ("\"", '"')].into_iter().find(|(token, _)| self.accept(token))
        {
            let text = take_until(&mut self.rest, &[quote]);
            return self.closed(token, Expression::Constant(Cell::Text(text.into())));
        }
        let mut previous = ' ';
        let after = self.rest.trim_start_matches(|it: char| {
            let follows_exponent = matches!(std::mem::replace(&mut previous, it), 'e' | 'E');
            it.is_ascii_alphanumeric()
                || matches!(it, '.' | '_')
                || follows_exponent && matches!(it, '-' | '+')
        });
        let word = &self.rest[..self.rest.len() - after.len()];
        if !after.trim_start().starts_with('(') {
            let constant = parse_number(word.as_bytes()).ok_or_else(|| self.syntax_error())?;
            self.rest = after;
            return Ok(Expression::Constant(Cell::Number(constant)));
        }
        let Some((_, apply)) = FUNCTIONS.iter().find(|(name, _)| word.eq_ignore_ascii_case(name)) else {
            return unsupported("function", word);
        };
        self.rest = after;
        Ok(Expression::Unary(*apply, Box::new(self.operand(depth + 1)?)))
    }

    fn closed(&mut self, token: &str, inner: Expression) -> Result<Expression> {
        if self.accept(token) { Ok(inner) } else { Err(self.syntax_error()) }
    }

    fn accept(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn syntax_error(&self) -> String {
        format!("Syntax error in an expression near '{}'", shown(self.rest))
    }
}

pub(super) fn is_true(cell: &Cell) -> bool {
    match cell {
        Cell::Number(number) => *number != 0.0,
        Cell::Text(text) => !text.is_empty(),
        _ => !cell.items().is_empty(),
    }
}

fn compare(a: &Cell, b: &Cell) -> Option<Ordering> {
    if let (Cell::Text(a), Cell::Text(b)) = (a, b) {
        Some(a.cmp(b))
    } else {
        a.number()?.partial_cmp(&b.number()?)
    }
}

fn truth(is_true: bool) -> Option<Cell> {
    number(is_true.into())
}

fn number(number: f64) -> Option<Cell> {
    Some(Cell::Number(number))
}

fn text(cell: &Cell) -> Option<&str> {
    if let Cell::Text(text) = cell { str::from_utf8(text).ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operators_have_their_precedence_and_errors_their_cause() {
        let value = |text: &str| {
            Expression::parse(text, &mut |name| Ok(name.len() - 1))
                .map(|it| it.value(&[Cell::Text(b"7".into()), Cell::Null]))
        };
        for (text, expected) in [
            ("1+2*3^2-@a", 12.0),
            ("8-2-1e-0", 5.0),
            ("@a=='7' && @a<=7.5 || 0", 1.0),
            ("!exists(@bb) + floor(@a/2)", 4.0),
        ] {
            assert_eq!(value(text), Ok(Cell::Number(expected)), "{text}");
        }
        assert_eq!(value("@bb+1"), Ok(Cell::Null));
        for (text, cause) in
            [("split(@a)", "'split' is not supported"), ("1 +", "Syntax"), (&"(".repeat(99), "64 levels")]
        {
            assert!(value(text).unwrap_err().contains(cause), "{text}");
        }
    }
}
