//! Compiles a filter into steps for a stack machine.
//!
//! From the loosest operators to the tightest: `or ||`, `and &&`, the comparisons and `in`, `+ -`, `* / %`, `**`, and
//! `not !`. Only `**` groups from the right. Operands are numbers, strings in either kind of quotes, `null`, `true`,
//! `false`, lists of numbers and strings, and `.field`.

use super::value::{Value, take_byte, take_quoted, take_while};
use crate::errors::VectorSetError;

const TEXT_BYTES_MAX: u32 = 1 << 20;
/// A list counts as one token.
const TOKEN_COUNT_MAX: u32 = 4096;
/// Bounds the parser's recursion.
const DEPTH_MAX: u32 = 128;
/// An error repeats at most this much of the expression.
const SHOWN_BYTES_MAX: usize = 256;
const NOT_PRECEDENCE: u8 = 6;

/// A spelling comes before those that it starts with.
const OPERATORS: [(&str, Operator); 17] = [
    ("or", Operator::Or),
    ("||", Operator::Or),
    ("and", Operator::And),
    ("&&", Operator::And),
    ("==", Operator::Equal),
    ("!=", Operator::Unequal),
    ("<=", Operator::AtMost),
    ("<", Operator::Less),
    (">=", Operator::AtLeast),
    (">", Operator::Greater),
    ("in", Operator::In),
    ("+", Operator::Add),
    ("-", Operator::Subtract),
    ("**", Operator::Power),
    ("*", Operator::Multiply),
    ("/", Operator::Divide),
    ("%", Operator::Remainder),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operator {
    Or,
    And,
    Equal,
    Unequal,
    Less,
    AtMost,
    Greater,
    AtLeast,
    In,
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Power,
}

#[derive(Debug)]
pub enum Step<'a> {
    Constant(Value<'a>),
    List(Vec<Value<'a>>),
    Field(&'a [u8]),
    Not,
    Binary(Operator),
}

#[derive(Debug)]
enum Token<'a> {
    Open,
    Close,
    Step(Step<'a>),
}

struct Parser<'a> {
    text: &'a [u8],
    /// The remaining tokens, last first.
    tokens: Vec<Token<'a>>,
    steps: Vec<Step<'a>>,
}

/// The steps in postfix order. They leave exactly one value on the stack.
pub fn compile(text: &[u8]) -> Result<Vec<Step<'_>>, VectorSetError> {
    if text.len() > TEXT_BYTES_MAX as usize {
        return Err(VectorSetError::FilterSize { max: TEXT_BYTES_MAX, unit: "bytes" });
    }
    let mut rest = text.trim_ascii_start();
    let mut tokens = Vec::new();
    while !rest.is_empty() {
        if tokens.len() == TOKEN_COUNT_MAX as usize {
            return Err(VectorSetError::FilterSize { max: TOKEN_COUNT_MAX, unit: "operands and operators" });
        }
        let wants_operand =
            matches!(tokens.last(), None | Some(Token::Open | Token::Step(Step::Not | Step::Binary(_))));
        let starts_number =
            matches!(rest, [b'0'..=b'9', ..]) || wants_operand && matches!(rest, [b'-', b'0'..=b'9', ..]);
        let start = rest;
        let token = if starts_number { take_number(&mut rest).map(constant) } else { take_token(&mut rest) };
        tokens.push(token.ok_or_else(|| syntax_error(start))?);
        rest = rest.trim_ascii_start();
    }
    tokens.reverse();
    let mut parser = Parser { text, tokens, steps: Vec::new() };
    parser.expression(0, 0)?;
    if parser.tokens.is_empty() { Ok(parser.steps) } else { Err(syntax_error(text)) }
}

impl Operator {
    fn precedence(self) -> u8 {
        match self {
            Self::Or => 0,
            Self::And => 1,
            Self::Equal | Self::Unequal | Self::Less | Self::AtMost | Self::Greater | Self::AtLeast | Self::In => 2,
            Self::Add | Self::Subtract => 3,
            Self::Multiply | Self::Divide | Self::Remainder => 4,
            Self::Power => 5,
        }
    }
}

impl Parser<'_> {
    /// Compiles an operand, and the operators behind it that have at least this precedence.
    fn expression(&mut self, precedence_min: u8, depth: u32) -> Result<(), VectorSetError> {
        if depth > DEPTH_MAX {
            return Err(VectorSetError::FilterSize { max: DEPTH_MAX, unit: "levels of nesting" });
        }
        match self.tokens.pop() {
            Some(Token::Open) => {
                self.expression(0, depth + 1)?;
                self.tokens.pop_if(|token| matches!(token, Token::Close)).ok_or_else(|| syntax_error(self.text))?;
            }
            Some(Token::Step(Step::Not)) => {
                self.expression(NOT_PRECEDENCE, depth + 1)?;
                self.steps.push(Step::Not);
            }
            Some(Token::Step(operand @ (Step::Constant(_) | Step::List(_) | Step::Field(_)))) => {
                self.steps.push(operand)
            }
            Some(Token::Close | Token::Step(Step::Binary(_))) | None => return Err(syntax_error(self.text)),
        }
        while let Some(&Token::Step(Step::Binary(operator))) = self.tokens.last()
            && operator.precedence() >= precedence_min
        {
            self.tokens.pop();
            self.expression(operator.precedence() + u8::from(operator != Operator::Power), depth + 1)?;
            self.steps.push(Step::Binary(operator));
        }
        Ok(())
    }
}

fn take_token<'a>(rest: &mut &'a [u8]) -> Option<Token<'a>> {
    let (len, token) = match *rest {
        [b'"' | b'\'', ..] => return take_quoted(rest).map(Value::of_quoted).map(constant),
        [b'[', ..] => return take_list(rest).map(Step::List).map(Token::Step),
        [b'.', ..] => {
            *rest = &rest[1..];
            let name = take_while(rest, |byte| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-');
            return (!name.is_empty()).then_some(Token::Step(Step::Field(name)));
        }
        [b'(', ..] => (1, Token::Open),
        [b')', ..] => (1, Token::Close),
        [b'!', ..] if !rest.starts_with(b"!=") => (1, Token::Step(Step::Not)),
        _ if rest.starts_with(b"not") => (3, Token::Step(Step::Not)),
        _ if rest.starts_with(b"null") => (4, constant(Value::Null)),
        _ if rest.starts_with(b"true") => (4, constant(Value::of_truth(true))),
        _ if rest.starts_with(b"false") => (5, constant(Value::of_truth(false))),
        _ => {
            let (word, operator) = OPERATORS.into_iter().find(|(word, _)| rest.starts_with(word.as_bytes()))?;
            (word.len(), Token::Step(Step::Binary(operator)))
        }
    };
    *rest = &rest[len..];
    Some(token)
}

fn take_list<'a>(rest: &mut &'a [u8]) -> Option<Vec<Value<'a>>> {
    take_byte(rest, b'[')?;
    let mut items = Vec::new();
    while take_byte(rest, b']').is_none() {
        *rest = rest.trim_ascii_start();
        let is_quoted = matches!(*rest, [b'"' | b'\'', ..]);
        items.push(if is_quoted { Value::of_quoted(take_quoted(rest)?) } else { take_number(rest)? });
        if take_byte(rest, b',').is_none() {
            return take_byte(rest, b']').map(|()| items);
        }
    }
    Some(items)
}

fn take_number<'a>(rest: &mut &[u8]) -> Option<Value<'a>> {
    let continues = |at: &usize| match rest[*at] {
        b'0'..=b'9' | b'.' | b'e' | b'E' => true,
        b'-' | b'+' => *at == 0 || rest[*at - 1].eq_ignore_ascii_case(&b'e'),
        _ => false,
    };
    let len = (0..rest.len()).take_while(continues).count();
    str::from_utf8(rest.split_off(..len)?).ok()?.parse().ok().map(Value::Number)
}

fn constant(value: Value<'_>) -> Token<'_> {
    Token::Step(Step::Constant(value))
}

fn syntax_error(near: &[u8]) -> VectorSetError {
    VectorSetError::FilterSyntax(String::from_utf8_lossy(&near[..near.len().min(SHOWN_BYTES_MAX)]).into())
}
