//! Generated values survive each encoding, and damaged encodings keep the properties of the fuzz targets. A failure
//! names its seed, and the seeds are fixed.

use std::sync::Arc;

use kvorum_runtime::random::simulated::Chance;
use mlua::{Function, Lua, Value};

use super::harness::LIMITS;
use crate::host::PollOnly;
use crate::libraries::{fuzzing, install};
use crate::sandbox::Context;
use crate::stack;

/// A value that JSON and MessagePack both hold exactly.
fn generate(lua: &Lua, chance: &mut Chance, depth: usize) -> Value {
    let string = |chance: &mut Chance| {
        let bytes: Vec<u8> = (0..chance.below(40)).map(|_| chance.draw() as u8).collect();
        Value::String(lua.create_string(bytes).unwrap())
    };
    match chance.below(if depth < 3 { 6 } else { 4 }) {
        0 => Value::Boolean(chance.below(2) == 0),
        1 => Value::Integer(chance.draw().cast_signed() >> (18 + chance.below(46))),
        2 => Value::Number(format!("{}e{}", chance.below(1 << 46), chance.below(580) as i32 - 290).parse().unwrap()),
        3 => string(chance),
        kind => {
            let table = lua.create_table().unwrap();
            for index in 1..=chance.below(18 >> depth) {
                let key = if kind == 4 { Value::Number(index as f64) } else { string(chance) };
                table.raw_set(key, generate(lua, chance, depth + 1)).unwrap();
            }
            Value::Table(table)
        }
    }
}

fn is_same(a: &Value, b: &Value) -> bool {
    let (Value::Table(a), Value::Table(b)) = (a, b) else { return a == b };
    let pairs: Vec<(Value, Value)> = a.pairs().map(Result::unwrap).collect();
    pairs.len() == b.pairs::<Value, Value>().count()
        && pairs.iter().all(|(key, value)| is_same(value, &b.raw_get(key).unwrap()))
}

fn check_round_trips(encode: &str, decode: &str, fuzz: fn(&[u8])) {
    let lua = Lua::new();
    let context = Arc::new(Context::default());
    stack::install(&lua).unwrap();
    install(&lua, &context, &lua.globals()).unwrap();
    let call = |function: &Function, value: &Value| {
        context.bridge.serve(&lua, LIMITS, &mut PollOnly(&mut || Ok(())), || function.call::<Value>(value)).unwrap()
    };
    let [encode, decode] = [encode, decode].map(|name| lua.load(name).eval::<Function>().unwrap());
    for seed in 0..300 {
        let chance = &mut Chance(seed);
        let value = generate(&lua, chance, 0);
        let encoded = call(&encode, &value);
        assert!(is_same(&value, &call(&decode, &encoded)), "seed {seed}");
        let mut bytes = encoded.as_string().unwrap().as_bytes().to_vec();
        for _ in 0..3 {
            fuzz(&bytes);
            let at = chance.below(bytes.len() as u64) as usize;
            bytes[at] = chance.draw() as u8;
        }
    }
}

#[test]
fn values_survive_json() {
    check_round_trips("cjson.encode", "cjson.decode", fuzzing::cjson);
}

#[test]
fn values_survive_messagepack() {
    check_round_trips("cmsgpack.pack", "cmsgpack.unpack", fuzzing::cmsgpack);
}

#[test]
fn records_survive_any_format() {
    let options: Vec<&str> = "b B h H l L T i I i3 I5 i16 i0 f d c c4 c0 s x < > ! !2 !32".split(' ').collect();
    for seed in 0..1000 {
        let chance = &mut Chance(seed);
        let format: String =
            (0..chance.below(8)).map(|_| options[chance.below(options.len() as u64) as usize]).collect();
        let record = (0..100).map(|_| if chance.below(4) == 0 { 0 } else { chance.draw() as u8 });
        fuzzing::structs(&format.bytes().chain([0]).chain(record).collect::<Vec<u8>>());
    }
}
