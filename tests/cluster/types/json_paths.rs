//! Random JSON paths, in reads and in writes with many matches, compared with a naive evaluation on a plain tree. Small
//! documents are stored as text, and large ones are spread. `json_model.rs` covers single changes at depth.

use std::collections::BTreeSet;
use std::fmt;

use kvorum_keyspace::Dice;
use serde_json::{Value, json};

use crate::harness::{Cluster, Connection, Reply};

const SEED: u64 = 69;
/// Names and strings, each with a spelling for paths.
const WORDS: [(&str, &str); 5] =
    [("a", "'a'"), ("b", "\"b\""), ("Köln", r#""K\u00f6ln""#), ("\n'😀", r"'\n\'\ud83d\ude00'"), ("\\\"", r#"'\\"'"#)];

/// A scalar, or an empty array or object that stands for the kind, with the children. Elements have empty names.
#[derive(Clone)]
struct Tree {
    value: Value,
    children: Vec<(String, Tree)>,
}

/// The index of a child at each level.
type Location = Vec<usize>;
/// Gives the indexes of the children that a selector chooses.
type Selector = Box<dyn Fn(&Tree) -> Vec<usize>>;
type Filter = Box<dyn Fn(&Tree) -> bool>;

impl fmt::Display for Tree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let join = |show: fn(&(String, Self)) -> String| self.children.iter().map(show).collect::<Vec<_>>().join(",");
        match &self.value {
            Value::Array(_) => write!(f, "[{}]", join(|(_, child)| child.to_string())),
            Value::Object(_) => write!(f, "{{{}}}", join(|(name, child)| format!("{}:{child}", json!(name)))),
            scalar => write!(f, "{scalar}"),
        }
    }
}

impl Tree {
    fn leaf(value: Value) -> Self {
        Self { value, children: Vec::new() }
    }

    fn random(dice: &mut Dice, depth: usize, padding: usize) -> Self {
        let first = dice.below(WORDS.len());
        let count = 1 + dice.below(4);
        let value = match if depth == 0 { dice.below(5) } else { 2 + dice.below(4 + 3 * depth) } {
            0 => json!(WORDS[first].0),
            1 => json!("x".repeat(padding)),
            2 => [json!(null), json!(true), json!(false), json!([]), json!({})][first].clone(),
            3 | 4 => json!(first),
            kind => {
                let name = |index: usize| if kind % 2 == 0 { WORDS[(first + index) % WORDS.len()].0 } else { "" };
                let children = (0..count).map(|at| (name(at).into(), Self::random(dice, depth - 1, padding))).collect();
                return Self { value: if kind % 2 == 0 { json!({}) } else { json!([]) }, children };
            }
        };
        Self::leaf(value)
    }

    fn at(&self, location: &[usize]) -> &Self {
        location.iter().fold(self, |tree, index| &tree.children[*index].1)
    }

    fn at_mut(&mut self, location: &[usize]) -> &mut Self {
        location.iter().fold(self, |tree, index| &mut tree.children[*index].1)
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.children.iter().position(|(other, _)| other == name)
    }

    fn element_count(&self) -> usize {
        if self.value.is_array() { self.children.len() } else { 0 }
    }

    /// The location and those below it, parents first.
    fn below(&self, location: &[usize]) -> Vec<Location> {
        let inner = (0..self.at(location).children.len()).flat_map(|index| self.below(&[location, &[index]].concat()));
        [location.to_vec()].into_iter().chain(inner).collect()
    }

    /// Where the names and indexes of a location in `original` lead in this tree.
    fn find(&self, original: &Self, location: &[usize]) -> Option<Location> {
        (0..location.len()).try_fold(Location::new(), |found, depth| {
            let parent = self.at(&found);
            let index = location[depth];
            let index = match &original.at(&location[..depth]).children[index].0[..] {
                "" => Some(index).filter(|index| *index < parent.element_count()),
                name => parent.position(name),
            };
            Some([found, vec![index?]].concat())
        })
    }
}

fn random_filter(dice: &mut Dice, depth: usize) -> (String, Filter) {
    let (word, quoted) = WORDS[dice.below(WORDS.len())];
    let number = dice.below(4) as u64;
    let member = move |tree: &Tree| tree.position(word).map(|index| tree.children[index].1.value.clone());
    match dice.below(if depth == 0 { 6 } else { 9 }) {
        0 => (format!("@[{quoted}]"), Box::new(move |tree| member(tree).is_some())),
        1 => (format!("@=={quoted}"), Box::new(move |tree| tree.value == word)),
        2 => (format!("@[{quoted}]!={number}"), Box::new(move |tree| member(tree) != Some(json!(number)))),
        3 => (format!("@>={number}"), Box::new(move |tree| tree.value.as_u64() >= Some(number))),
        4 => (format!("@.*=={number}"), Box::new(move |tree| tree.children.iter().any(|it| it.1.value == number))),
        5 => {
            let is_match = |text: &str| text.starts_with("Köl");
            (r"@=~'(?i)^kÖ\p{L}'".to_owned(), Box::new(move |tree| tree.value.as_str().is_some_and(is_match)))
        }
        kind => {
            let [(left, is_left), (right, is_right)] = [(); 2].map(|()| random_filter(dice, depth - 1));
            match kind {
                6 => (format!("!({left})"), Box::new(move |tree| !is_left(tree))),
                7 => (format!("({left}&&{right})"), Box::new(move |tree| is_left(tree) && is_right(tree))),
                _ => (format!("({left}||{right})"), Box::new(move |tree| is_left(tree) || is_right(tree))),
            }
        }
    }
}

fn random_selector(dice: &mut Dice) -> (String, Selector) {
    let (word, quoted) = WORDS[dice.below(WORDS.len())];
    let [start, end] = [(); 2].map(|()| dice.below(8) as i64 - 4);
    let stride = 1 + dice.below(2);
    let rank = |index: i64, count: usize| (if index < 0 { (index + count as i64).max(0) } else { index }) as usize;
    let between = move |count| rank(start, count)..rank(end, count).min(count);
    let element = move |count| Some(rank(start, count)).filter(|index| *index < count);
    match dice.below(6) {
        0 => (quoted.to_owned(), Box::new(move |tree| tree.position(word).into_iter().collect())),
        1 => (start.to_string(), Box::new(move |tree| element(tree.element_count()).into_iter().collect())),
        2 => (
            format!("{start}:{end}:{stride}"),
            Box::new(move |tree| between(tree.element_count()).step_by(stride).collect()),
        ),
        3 => ("*".to_owned(), Box::new(|tree| (0..tree.children.len()).collect())),
        _ => {
            let (text, passes) = random_filter(dice, 2);
            let select =
                move |tree: &Tree| (0..tree.children.len()).filter(|at| passes(&tree.children[*at].1)).collect();
            (format!("?{text}"), Box::new(select))
        }
    }
}

/// A path and its matches in order. It leaves the root's own children alone, so the key stays.
fn random_path(dice: &mut Dice, root: &Tree) -> (String, Vec<Location>) {
    let mut path = "$[*]".to_owned();
    let mut found = (0..root.children.len()).map(|index| vec![index]).collect::<Vec<_>>();
    for _ in 0..=dice.below(3) {
        let is_recursive = dice.below(3) == 0;
        let (texts, selectors): (Vec<_>, Vec<_>) = (0..=dice.below(2)).map(|_| random_selector(dice)).unzip();
        path += &format!("{}[{}]", if is_recursive { ".." } else { "" }, texts.join(","));
        let parents =
            found.into_iter().flat_map(|parent| if is_recursive { root.below(&parent) } else { vec![parent] });
        let children = |parent: Location| {
            let indexes = selectors.iter().flat_map(|select| select(root.at(&parent)));
            indexes.map(|index| [&parent[..], &[index]].concat()).collect::<Vec<_>>()
        };
        found = parents.flat_map(children).collect();
    }
    (path, found)
}

/// Changes each distinct match, later and inner ones first, and returns the command that does the same.
fn random_write(dice: &mut Dice, root: &mut Tree, (path, found): (&str, Vec<Location>), new: &Tree) -> String {
    let commands = [
        "DEL",
        "CLEAR",
        "TOGGLE",
        "NUMINCRBY 1",
        "STRAPPEND \"l\"",
        "ARRPOP 0",
        "ARRAPPEND NEW",
        "SET NEW XX",
        "MSET NEW",
    ];
    let command = commands[dice.below(commands.len() - usize::from(found.is_empty()))];
    let (name, arguments) = command.split_at(command.find(' ').unwrap_or(command.len()));
    let mut line = format!("JSON.{name} k {path}{}", arguments.replace("NEW", &new.to_string()));
    let original = root.clone();
    for location in found.iter().collect::<BTreeSet<_>>().into_iter().rev() {
        let target = root.at_mut(location);
        match (name, &mut target.value) {
            ("DEL", _) => {
                drop(root.at_mut(&location[..location.len() - 1]).children.remove(location[location.len() - 1]))
            }
            ("CLEAR", Value::Number(number)) => *number = 0.into(),
            ("CLEAR", _) => target.children.clear(),
            ("TOGGLE", Value::Bool(value)) => *value = !*value,
            ("NUMINCRBY", Value::Number(number)) => *number = (number.as_u64().expect("an integer") + 1).into(),
            ("STRAPPEND", Value::String(string)) => string.push('l'),
            ("ARRPOP", Value::Array(_)) => target.children = target.children.iter().skip(1).cloned().collect(),
            ("ARRAPPEND", Value::Array(_)) => target.children.push((String::new(), new.clone())),
            ("SET" | "MSET", _) => *target = new.clone(),
            _ => (),
        }
    }
    let (second_path, found) = random_path(dice, &original);
    if name == "MSET" && !found.is_empty() {
        for location in &found {
            if let Some(location) = root.find(&original, location) {
                *root.at_mut(&location) = Tree::leaf(json!(9));
            }
        }
        line += &format!(" k {second_path} 9");
    }
    line
}

fn ask(connection: &mut Connection, line: &str) -> String {
    let reply = connection.call(&line.split(' ').collect::<Vec<_>>()).expect("answers");
    assert!(!matches!(reply, Reply::Error(_)), "seed {SEED}: {line}: {reply:?}");
    reply.text()
}

#[test]
#[ignore = "long"]
fn random_paths_find_and_change_the_same_values_as_in_a_model() {
    let cluster = Cluster::start(1, &["--appendfsync", "no"]);
    let dice = &mut Dice::new(SEED);
    let connection = &mut cluster.nodes[0].connect();
    let mut match_count = 0;
    let mut spread_count = 0;
    for padding in [1, 600].repeat(20) {
        let children = (0..3).map(|_| (String::new(), Tree::random(dice, 3, padding))).collect();
        let mut root = Tree { value: json!([]), children };
        root.children.push((String::new(), Tree::leaf(json!("x".repeat(6 * padding)))));
        ask(connection, &format!("JSON.SET k $ {root}"));
        spread_count += usize::from(root.to_string().len() > 3072);
        for _ in 0..12 {
            let (path, found) = random_path(dice, &root);
            let new = Tree::random(dice, 1, padding);
            let texts: Vec<_> = found.iter().map(|location| root.at(location).to_string()).collect();
            assert_eq!(ask(connection, &format!("JSON.GET k {path}")), format!("[{}]", texts.join(",")), "{path}");
            match_count += found.len();
            let line = random_write(dice, &mut root, (&path, found), &new);
            ask(connection, &line);
            assert_eq!(ask(connection, "JSON.GET k"), root.to_string(), "seed {SEED}: {line}");
        }
    }
    assert!(match_count > 500 && (20..30).contains(&spread_count), "{match_count} {spread_count}");
}
