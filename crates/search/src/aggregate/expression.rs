//! The expressions of `APPLY` and `FILTER`, as programs for a stack.

use super::functions::{FUNCTIONS, Function, OPERATORS, PREFIXES, is_true};
use crate::Result;
use crate::arguments::{shown, unsupported};
use crate::cell::{Cell, check_size, memory_bytes, parse_number};
use crate::pace::Pace;
use crate::text::{take_until, take_word};

const DEPTH_MAX: usize = 64;
/// About the nanoseconds of an operation, beside one for each byte of its arguments.
const OPERATION_COST: usize = 20;

#[derive(Debug)]
enum Operation {
    Constant(Cell),
    Column(usize),
    /// It takes so many values.
    Call(Function, usize),
}

#[derive(Debug)]
pub(crate) struct Expression(Vec<Operation>);

impl Expression {
    /// `column` gives the position of a name.
    pub(crate) fn parse(text: &str, column: &mut dyn FnMut(&str) -> Result<usize>) -> Result<Expression> {
        let mut parser = Parser { rest: text, column, program: Vec::new() };
        parser.chain(0, 0)?;
        if parser.rest.trim().is_empty() {
            Ok(Expression(parser.program))
        } else {
            Err(parser.syntax_error())
        }
    }

    /// It is refused before the values that it holds at a time exceed `bytes_max`.
    pub(super) async fn value(&self, row: &[Cell], bytes_max: usize, pace: &mut Pace) -> Result<Cell> {
        let (mut stack, mut bytes) = (Vec::new(), 0);
        for operation in &self.0 {
            let value = match operation {
                Operation::Constant(constant) => constant.clone(),
                Operation::Column(at) => row[*at].clone(),
                Operation::Call(function, len) => {
                    let start = stack.len() - len;
                    let (value, taken) = (function(&stack[start..]), memory_bytes(&stack[start..]));
                    stack.truncate(start);
                    bytes -= taken;
                    pace.spend(OPERATION_COST + taken).await;
                    value.unwrap_or_default()
                }
            };
            bytes += value.memory_bytes();
            check_size(0, bytes, bytes_max)?;
            stack.push(value);
        }
        Ok(stack.pop().unwrap_or_default())
    }

    pub(crate) async fn holds(&self, row: &[Cell], bytes_max: usize, pace: &mut Pace) -> Result<bool> {
        Ok(is_true(&self.value(row, bytes_max, pace).await?))
    }
}

struct Parser<'a> {
    rest: &'a str,
    column: &'a mut dyn FnMut(&str) -> Result<usize>,
    program: Vec<Operation>,
}

impl Parser<'_> {
    fn chain(&mut self, precedence: usize, depth: usize) -> Result<()> {
        let Some(operators) = OPERATORS.get(precedence) else { return self.operand(depth + 1) };
        self.chain(precedence + 1, depth)?;
        while let Some((_, function)) = operators.iter().find(|(token, _)| self.accept(token)) {
            self.chain(precedence + 1, depth)?;
            self.program.push(Operation::Call(*function, 2));
        }
        Ok(())
    }

    fn operand(&mut self, depth: usize) -> Result<()> {
        let operation = if depth > DEPTH_MAX {
            return Err(format!("an expression may nest {DEPTH_MAX} levels deep"));
        } else if let Some((_, function)) = PREFIXES.iter().find(|(token, _)| self.accept(token)) {
            self.operand(depth + 1)?;
            Operation::Call(*function, 1)
        } else if self.accept("(") {
            return self.chain(0, depth).and_then(|()| self.expect(")"));
        } else if self.accept("@") {
            Operation::Column((self.column)(&take_word(&mut self.rest))?)
        } else if let Some((token, quote)) =
            [("'", '\''), ("\"", '"')].into_iter().find(|it| self.accept(it.0))
        {
            let text = take_until(&mut self.rest, &[quote]);
            self.expect(token).map(|()| Operation::Constant(Cell::of_text(text)))?
        } else {
            self.word(depth)?
        };
        self.program.push(operation);
        Ok(())
    }

    /// A constant, or the call of a function.
    fn word(&mut self, depth: usize) -> Result<Operation> {
        let mut previous = ' ';
        let after = self.rest.trim_start_matches(|it: char| {
            let follows_exponent = matches!(std::mem::replace(&mut previous, it), 'e' | 'E');
            it.is_ascii_alphanumeric()
                || matches!(it, '.' | '_')
                || follows_exponent && matches!(it, '-' | '+')
        });
        let word = &self.rest[..self.rest.len() - after.len()];
        let Some(after) = after.trim_start().strip_prefix('(') else {
            let null = || word.eq_ignore_ascii_case("null").then_some(Cell::Null);
            let constant = parse_number(word.as_bytes()).map(Cell::Number).or_else(null);
            let constant = constant.ok_or_else(|| self.syntax_error())?;
            self.rest = after;
            return Ok(Operation::Constant(constant));
        };
        let Some((name, lens, function)) = FUNCTIONS.iter().find(|it| word.eq_ignore_ascii_case(it.0)) else {
            return unsupported("function", word);
        };
        let mut len = 0;
        self.rest = after;
        while len == 0 || self.accept(",") {
            self.chain(0, depth)?;
            len += 1;
        }
        self.expect(")")?;
        if lens.contains(&len) {
            Ok(Operation::Call(*function, len))
        } else {
            Err(format!("wrong number of arguments for the function {name}"))
        }
    }

    fn expect(&mut self, token: &str) -> Result<()> {
        if self.accept(token) { Ok(()) } else { Err(self.syntax_error()) }
    }

    fn accept(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn syntax_error(&self) -> String {
        format!("Syntax error in an expression near '{}'", shown(self.rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pace::finish;

    /// `@a` is the text 7, `@bb` is missing, and `@ccc` is 400 bytes long.
    fn value(text: &str) -> Result<Cell> {
        let row = [Cell::of_text("7"), Cell::Null, Cell::of_text([b'x'; 400])];
        finish(Expression::parse(text, &mut |name| Ok(name.len() - 1))?.value(
            &row,
            1_000,
            &mut Pace::default(),
        ))
        .0
    }

    #[test]
    fn operators_have_their_precedence_and_functions_their_results() {
        // That time is 2024-02-29 13:14:15, a Thursday.
        for (text, expected) in [
            ("1+2*3^2-@a", "12"),
            ("8-2-1e-0", "5"),
            ("@a=='7' && @a<=7.5 || 0", "1"),
            ("!exists(@bb) + floor(@a/2)", "4"),
            ("@bb+1", "NULL"),
            ("(@bb==NULL) + (@a!=NULL)", "2"),
            ("case(@a>9, 1, 2)", "2"),
            ("substr('hello', 1, 3)", "'ell'"),
            ("substr('hello', -3, -1)", "'ll'"),
            ("substr('hello', 9, 9)", "''"),
            ("format('%s%%%s %s', 'a', 1.5, @bb)", "'a%1.5 (null)'"),
            ("contains('aaa', 'aa') + startswith('abc', 'ab')", "3"),
            ("to_str(to_number(@a) + 1)", "'8'"),
            ("split(' a, b,,c ')", "split('a-b|c', '-|', '')"),
            ("timefmt(1709212455)", "'2024-02-29T13:14:15Z'"),
            ("timefmt(1709212455, '%Q')", "NULL"),
            ("parsetime('2024-02-29', '%Y-%m-%d')", "day(1709212455)"),
            ("parsetime('02 2024', '%m %Y')", "month(1709212455)"),
            ("parsetime('2024-02-29 13', '%F %H')", "hour(1709212455)"),
            ("minute(1709212455)", "1709212440"),
            (
                "format('%s %s %s', year(1709212455), monthofyear(1709212455), dayofmonth(1709212455))",
                "'2024 1 29'",
            ),
            ("dayofweek(1709212455) * 100 + dayofyear(1709212455)", "459"),
            ("geodistance('13.361389,38.115556', 15.087269, 37.502669)", "166274.26"),
            ("geodistance(15.087269, 37.502669, '13.361389,38.115556')", "166274.26"),
        ] {
            assert_eq!(value(text).unwrap(), value(expected).unwrap(), "{text}");
        }
        assert_eq!(value("split('a,b')"), Ok(Cell::List(["a", "b"].map(Cell::of_text).into())));
    }

    #[test]
    fn an_error_names_its_cause() {
        for (text, cause) in [
            ("matched_terms()", "'matched_terms' is not supported"),
            ("abs(1, 2)", "arguments for the function abs"),
            ("1 +", "Syntax"),
            (&"(".repeat(99), "64 levels"),
            ("format('%s%s%s', @ccc, @ccc, @ccc)", "1000 bytes"),
        ] {
            assert!(value(text).unwrap_err().contains(cause), "{text}");
        }
    }
}
