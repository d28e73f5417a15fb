//! Random changes to a JSON document, compared with the same changes to serde_json's tree. The values are sized so that
//! containers at all depths cross from text to the spread form.

use kvorum_keyspace::Dice;
use serde_json::{Value, json};

use crate::harness::{Cluster, Reply};

const SEED: u64 = 60;

fn random_value(dice: &mut Dice, depth: usize) -> Value {
    match dice.below(if depth == 0 { 3 } else { 9 }) {
        0 => json!(dice.below(1000)),
        1 => json!("\\\"],}é\n".repeat(dice.below(12))),
        2 => [json!(null), json!(true), json!(-0.25), json!("x".repeat(1100))][dice.below(4)].clone(),
        3..6 => (0..dice.below(6)).map(|_| random_value(dice, depth - 1)).collect(),
        _ => (0..dice.below(6)).map(|_| (random_name(dice), random_value(dice, depth - 1))).collect(),
    }
}

fn random_name(dice: &mut Dice) -> String {
    "n\":".repeat(dice.below(8))
}

/// Walks down to a random value, and extends `path` to it.
fn random_target<'a>(value: &'a mut Value, path: &mut String, dice: &mut Dice) -> &'a mut Value {
    let count = value.as_array().map(Vec::len).or(value.as_object().map(|object| object.len())).unwrap_or(0);
    if count == 0 || dice.below(3) == 0 {
        return value;
    }
    let index = dice.below(count);
    let name = value.as_object().and_then(|object| object.keys().nth(index)).cloned();
    *path += &name.as_ref().map_or(format!("[{index}]"), |name| format!("['{name}']"));
    random_target(if let Some(name) = name { &mut value[name] } else { &mut value[index] }, path, dice)
}

fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else { return target.clone_from(patch) };
    let mut members = target.as_object().cloned().unwrap_or_default();
    for (name, value) in patch {
        merge(members.entry(name).or_insert(Value::Null), value);
        members.retain(|other, _| other != name || !value.is_null());
    }
    *target = members.into();
}

/// Changes `target`, and returns the command that does the same.
fn random_change(target: &mut Value, path: &str, dice: &mut Dice) -> String {
    let value = random_value(dice, 3);
    let name = random_name(dice);
    match (dice.below(6), target) {
        (0..3, Value::Array(array)) => {
            let index = dice.below(array.len() + 1);
            array.splice(index..index, [value.clone(), json!(1)]);
            format!("JSON.ARRINSERT k {path} {index} {value} 1")
        }
        (3, Value::Array(array)) => {
            *array = array.iter().skip(1).take(3).cloned().collect();
            format!("JSON.ARRTRIM k {path} 1 3")
        }
        (4, Value::Array(array)) => {
            *array = array.iter().skip(1).step_by(2).cloned().collect();
            format!("JSON.DEL k {path}[::2]")
        }
        (0..3, Value::Object(object)) => {
            object.insert(name.clone(), value.clone());
            format!("JSON.SET k {path}['{name}'] {value}")
        }
        (3, Value::Object(object)) => {
            object.remove(&name);
            format!("JSON.DEL k {path}['{name}']")
        }
        (_, target) => {
            merge(target, &value);
            format!("JSON.MERGE k {path} {value}")
        }
    }
}

#[test]
#[ignore = "long"]
fn a_document_follows_its_model_through_random_changes_and_a_restart() {
    let mut cluster = Cluster::start(1, &["--appendfsync", "no"]);
    let dice = &mut Dice::new(SEED);
    let mut connection = cluster.nodes[0].connect();
    let mut model = Value::Null;
    let parse = |reply: Reply| serde_json::from_str::<Value>(&reply.text()).unwrap();
    for step in 0..500 {
        let mut path = "$.top".to_owned();
        let command = if step % 50 == 0 {
            model = json!({ "top": [] });
            format!("JSON.SET k $ {model}")
        } else {
            random_change(random_target(&mut model["top"], &mut path, dice), &path, dice)
        };
        let reply = connection.call(&command.split(' ').collect::<Vec<_>>()).unwrap();
        assert!(!matches!(reply, Reply::Error(_)), "step {step}: {command}: {reply:?}");
        assert_eq!(parse(connection.call(&["JSON.GET", "k"]).unwrap()), model, "step {step}: {command}");
    }
    assert_eq!(cluster.nodes[0].stop(), Some(0));
    cluster.nodes[0].start();
    cluster.wait_ready();
    assert_eq!(parse(cluster.nodes[0].ask(&["JSON.GET", "k"])), model);
}
