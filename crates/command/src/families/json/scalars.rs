//! Changing numbers, booleans and strings. Hot path.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::json::{Kind, Number, Text, quote};
use kvorum_protocol::Reply;

use super::path::{LEGACY_ROOT, Path};
use super::plan::{change_each, parse_value};
use super::render::{is_resp3, reply_count, reply_number, reply_optional, reply_results};
use super::worst_case;
use crate::errors::{JsonError, WireError};
use crate::parse::Argv;
use crate::spec::{DbMut, commands};

commands! { [Json]
    "json.numincrby"  4 [Write]         key(1, Update) path_write(306, json_numincrby) by_keys(worst_case::of_scalar);
    "json.nummultby"  4 [Write]         key(1, Update) path_write(307, json_nummultby) by_keys(worst_case::of_scalar);
    "json.numpowby"   4 [Write]         key(1, Update) path_write(308, json_numpowby) by_keys(worst_case::of_scalar);
    "json.toggle"     3 [Write]         key(1, Update) path_write(309, json_toggle) by_keys(worst_case::of_scalar);
    "json.strappend" -3 [Write DenyOom] key(1, Update) path_write(310, json_strappend) by_keys(worst_case::of_strappend)
        indexed(Texts);
}

struct Arithmetic {
    of_integers: fn(i128, i128) -> Option<i128>,
    of_floats: fn(f64, f64) -> f64,
    event: Event,
}

fn json_numincrby(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let sum = Arithmetic { of_integers: i128::checked_add, of_floats: |a, b| a + b, event: Event::JsonNumincrby };
    sum.run(args, db, reply)
}

fn json_nummultby(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let product = Arithmetic { of_integers: i128::checked_mul, of_floats: |a, b| a * b, event: Event::JsonNummultby };
    product.run(args, db, reply)
}

/// § libm's power gives the same bits on every replica.
fn json_numpowby(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let of_integers = |base: i128, exponent: i128| base.checked_pow(exponent.try_into().ok()?);
    Arithmetic { of_integers, of_floats: libm::pow, event: Event::JsonNumpowby }.run(args, db, reply)
}

fn json_toggle(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let path = Path::of_write(args.word()?, db)?;
    let results = change_each(db, (key, &path), Event::JsonToggle, |target, plan| {
        if target.node.kind() != Kind::Boolean {
            return Ok(None);
        }
        let toggled = !target.node.is_true();
        plan.replace(target, &Text::of_scalar(toggled.to_string())).map(|()| Some(toggled))
    })?;
    Ok(reply_results(&path, results, "not a bool", reply, |toggled, reply| {
        if path.is_legacy { reply.bulk(toggled.to_string().as_bytes()) } else { reply.integer(toggled.into()) }
    })?)
}

fn json_strappend(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let path = match args.len() {
        1 => Path::of_write(LEGACY_ROOT, db)?,
        2 => Path::of_write(args.word()?, db)?,
        _ => return Err(WireError::WrongArity("json.strappend")),
    };
    let value = parse_value(db, args.word()?)?;
    let results = change_each(db, (key, &path), Event::JsonStrappend, |target, plan| {
        let Some(string) = target.node.string() else { return Ok(None) };
        plan.work.visit(value.node())?;
        let longer = string + value.node().string().ok_or(JsonError::Expected("string"))?;
        plan.replace(target, &Text::of_scalar(quote(&longer))).map(|()| Some(longer.len()))
    })?;
    Ok(reply_results(&path, results, "not a string", reply, reply_count)?)
}

impl Arithmetic {
    fn run(&self, mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
        let key = args.word()?;
        let path = Path::of_write(args.word()?, db)?;
        let operand = parse_value(db, args.word()?)?.node().number().ok_or(JsonError::Operand)?;
        let results = change_each(db, (key, &path), self.event, |target, plan| {
            let Some(number) = target.node.number() else { return Ok(None) };
            let result = self.calculate(number, operand)?;
            plan.replace(target, &Text::of_scalar(text_of(result))).map(|()| Some(result))
        })?;
        if is_resp3(reply) {
            reply.array(results.len());
            results.into_iter().for_each(|result| reply_optional(result, reply, reply_number));
        } else if path.is_legacy {
            let write = |result, reply: &mut Reply| reply.bulk(&text_of(result));
            reply_results(&path, results, "does not contains a number", reply, write)?;
        } else {
            let texts: Vec<_> =
                results.into_iter().map(|result| result.map_or_else(|| b"null".into(), text_of)).collect();
            reply.bulk(&[b"[", &texts.join(&b',')[..], b"]"].concat());
        }
        Ok(())
    }

    /// § Two integers give an exact integer or an error. The result may exceed `i64` only if an operand does.
    fn calculate(&self, left: Number, right: Number) -> Result<Number, JsonError> {
        let (Number::Integer(left), Number::Integer(right)) = (left, right) else {
            let result = (self.of_floats)(left.as_f64(), right.as_f64());
            return if result.is_finite() { Ok(Number::Float(result)) } else { Err(JsonError::NotFinite) };
        };
        let max: i128 = if left.max(right) > i64::MAX.into() { u64::MAX.into() } else { i64::MAX.into() };
        let result = (self.of_integers)(left, right).filter(|result| (i128::from(i64::MIN)..=max).contains(result));
        result.map(Number::Integer).ok_or(JsonError::Overflow)
    }
}

fn text_of(number: Number) -> Vec<u8> {
    let mut text = Vec::new();
    number.write(&mut text);
    text
}
