//! Parses the expressions of `APPLY` and `FILTER`. `evaluate.rs` computes them.
//!
//! ```text
//! expression = operand { operator operand }
//! operand    = number | string | NULL | @property | function "(" [ expression { "," expression } ] ")"
//!            | "(" expression ")" | "!" operand
//! operator   = ||   &&   == !=   < <= > >=   + -   * / %   ^          (from the loosest to the tightest)
//! ```
//!
//! A sign belongs to its number, so `-2^2` is 4. Only `^` associates to the right.

use bytes::Bytes;

use super::error::AggregateError;
use super::functions::Function;
use super::limits::{EXPRESSION_BYTES, EXPRESSION_DEPTH};
use super::value::{Value, parse_number};
use crate::SearchError;
use crate::error::echo;

#[derive(Debug)]
pub(super) enum Expression {
    Constant(Value),
    Property {
        column: usize,
        name: Bytes,
    },
    Not(Box<Expression>),
    /// Operators that are applied from left to right. A long sum is one chain, so its tree is not deep.
    Chain(Box<Expression>, Vec<(Operator, Expression)>),
    Call(&'static Function, Vec<Expression>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operator {
    Or,
    And,
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Power,
}

/// Each operator's spelling and precedence. A spelling comes before those that are its prefixes.
const OPERATORS: [(&str, Operator, u8); 14] = [
    ("||", Operator::Or, 1),
    ("&&", Operator::And, 2),
    ("==", Operator::Equal, 3),
    ("!=", Operator::NotEqual, 3),
    ("<=", Operator::LessOrEqual, 4),
    ("<", Operator::Less, 4),
    (">=", Operator::GreaterOrEqual, 4),
    (">", Operator::Greater, 4),
    ("+", Operator::Add, 5),
    ("-", Operator::Subtract, 5),
    ("*", Operator::Multiply, 6),
    ("/", Operator::Divide, 6),
    ("%", Operator::Remainder, 6),
    ("^", Operator::Power, 7),
];

/// Returns the column of a property's name.
type Resolve<'a> = &'a mut dyn FnMut(&[u8]) -> Result<usize, SearchError>;

struct Parser<'a> {
    text: &'a [u8],
    offset: usize,
    resolve: Resolve<'a>,
}

impl Expression {
    pub fn parse<'a>(text: &'a [u8], resolve: Resolve<'a>) -> Result<Self, SearchError> {
        EXPRESSION_BYTES.check(text.len())?;
        let mut parser = Parser { text, offset: 0, resolve };
        let expression = parser.expression(0, 0)?;
        if parser.rest().is_empty() { Ok(expression) } else { Err(parser.syntax_error()) }
    }
}

impl<'a> Parser<'a> {
    fn expression(&mut self, precedence_min: u8, depth: usize) -> Result<Expression, SearchError> {
        let first = self.operand(depth)?;
        let mut chain = Vec::new();
        loop {
            let rest = self.rest();
            let next = OPERATORS.iter().find(|(spelling, ..)| rest.starts_with(spelling.as_bytes()));
            let Some(&(spelling, operator, precedence)) = next.filter(|next| next.2 >= precedence_min) else { break };
            self.offset += spelling.len();
            let right_min = if operator == Operator::Power { precedence } else { precedence + 1 };
            chain.push((operator, self.expression(right_min, depth + 1)?));
        }
        Ok(if chain.is_empty() { first } else { Expression::Chain(Box::new(first), chain) })
    }

    fn operand(&mut self, depth: usize) -> Result<Expression, SearchError> {
        // § Every recursion passes here, so this also bounds the stack that evaluating and dropping the tree take.
        EXPRESSION_DEPTH.check(depth)?;
        if self.accept(b'(') {
            let inner = self.expression(0, depth + 1)?;
            return if self.accept(b')') { Ok(inner) } else { Err(self.syntax_error()) };
        }
        if self.accept(b'!') {
            return Ok(Expression::Not(Box::new(self.operand(depth + 1)?)));
        }
        if self.accept(b'@') {
            let name = self.unescaped_while(is_name_byte);
            if name.is_empty() {
                return Err(self.syntax_error());
            }
            return Ok(Expression::Property { column: (self.resolve)(&name)?, name });
        }
        match self.rest().first() {
            Some(&quote @ (b'"' | b'\'')) => self.string(quote),
            Some(b'0'..=b'9' | b'.' | b'+' | b'-') => self.number(),
            Some(_) | None => self.word(depth),
        }
    }

    fn string(&mut self, quote: u8) -> Result<Expression, SearchError> {
        self.offset += 1;
        let text = self.unescaped_while(|byte| byte != quote);
        if self.accept(quote) { Ok(Expression::Constant(Value::Text(text))) } else { Err(self.syntax_error()) }
    }

    fn number(&mut self) -> Result<Expression, SearchError> {
        let rest = self.rest();
        let continues = |pair: &&[u8]| match pair[1] {
            b'+' | b'-' => pair[0].eq_ignore_ascii_case(&b'e'),
            byte => byte == b'.' || byte.is_ascii_alphanumeric(),
        };
        let length = 1 + rest.windows(2).take_while(continues).count();
        let number = parse_number(&rest[..length]).ok_or_else(|| self.syntax_error())?;
        self.offset += length;
        Ok(Expression::Constant(Value::Number(number)))
    }

    /// Reads a function call or a named constant.
    fn word(&mut self, depth: usize) -> Result<Expression, SearchError> {
        let start = self.offset;
        let name = self.unescaped_while(is_name_byte);
        if name.eq_ignore_ascii_case(b"null") {
            return Ok(Expression::Constant(Value::Null));
        }
        if name.eq_ignore_ascii_case(b"inf") {
            return Ok(Expression::Constant(Value::Number(f64::INFINITY)));
        }
        if !self.accept(b'(') {
            self.offset = start;
            return Err(self.syntax_error());
        }
        let function = Function::named(&name).ok_or_else(|| AggregateError::UnknownFunction(echo(&name)))?;
        let mut arguments = Vec::new();
        while !self.accept(b')') {
            if !arguments.is_empty() && !self.accept(b',') {
                return Err(self.syntax_error());
            }
            arguments.push(self.expression(0, depth + 1)?);
        }
        if !function.arity.contains(&arguments.len()) {
            return Err(AggregateError::ArgumentCount(function.name).into());
        }
        Ok(Expression::Call(function, arguments))
    }

    /// Reads bytes while they belong. A backslash makes the punctuation or blank behind it belong too.
    fn unescaped_while(&mut self, belongs: impl Fn(u8) -> bool) -> Bytes {
        let mut bytes = Vec::new();
        loop {
            let (byte, length) = match self.text[self.offset..] {
                [b'\\', byte, ..] if byte.is_ascii_punctuation() || byte.is_ascii_whitespace() => (byte, 2),
                [byte, ..] if belongs(byte) => (byte, 1),
                _ => return bytes.into(),
            };
            bytes.push(byte);
            self.offset += length;
        }
    }

    /// Skips blanks, and returns the text behind them.
    fn rest(&mut self) -> &'a [u8] {
        let rest = self.text[self.offset..].trim_ascii_start();
        self.offset = self.text.len() - rest.len();
        rest
    }

    fn accept(&mut self, byte: u8) -> bool {
        let is_next = self.rest().first() == Some(&byte);
        self.offset += usize::from(is_next);
        is_next
    }

    fn syntax_error(&self) -> SearchError {
        SearchError::Syntax { offset: self.offset, near: echo(&self.text[self.offset..]) }
    }
}

fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}
