//! Random commands on Bloom filters, compared with exact sets. A filter moves to another key now and then, by each of
//! the ways to copy it.

use std::collections::BTreeSet;

use kvorum_keyspace::Dice;

use crate::harness::{Cluster, Connection, Reply};

const SEED: u64 = 69;
const ERROR_RATE: f64 = 0.01;

#[derive(Default)]
struct Model {
    added: BTreeSet<String>,
    /// The items that the filter has called new.
    count: usize,
    /// Answers about items that were not added, and the wrong ones among them.
    trials: u32,
    mistakes: u32,
}

impl Model {
    fn check(&mut self, item: &str, is_known: bool) {
        if self.added.contains(item) {
            assert!(is_known, "seed {SEED}: {item} is forgotten");
        } else {
            (self.trials, self.mistakes) = (self.trials + 1, self.mistakes + u32::from(is_known));
        }
    }
}

fn ask(connection: &mut Connection, words: &[&[u8]]) -> Reply {
    let reply = connection.call(words).expect("answers");
    assert!(!matches!(reply, Reply::Error(_)), "{}: {reply:?}", words[0].escape_ascii());
    reply
}

fn flags(connection: &mut Connection, command: &str, items: &[String]) -> Vec<bool> {
    let words: Vec<_> = command.split(' ').chain(items.iter().map(String::as_str)).map(str::as_bytes).collect();
    let flags: Vec<_> = ask(connection, &words).text().split(' ').map(|flag| flag == "1").collect();
    assert_eq!(flags.len(), items.len(), "{command}");
    flags
}

/// Replaces the filter under `f` by a copy.
fn copy(connection: &mut Connection, way: usize) {
    let bytes = |reply: &Reply| if let Reply::Bulk(bytes) = reply { bytes.to_vec() } else { Vec::new() };
    match way {
        0 => drop(ask(connection, &[b"COPY", b"f", b"{f}copy"])),
        1 => {
            let payload = bytes(&ask(connection, &[b"DUMP", b"f"]));
            ask(connection, &[b"RESTORE", b"{f}copy", b"0", &payload]);
        }
        _ => {
            let mut cursor = "0".to_owned();
            loop {
                let chunk = ask(connection, &[b"BF.SCANDUMP", b"f", cursor.as_bytes()]);
                cursor = chunk.items()[0].text();
                if cursor == "0" {
                    break;
                }
                ask(connection, &[b"BF.LOADCHUNK", b"{f}copy", cursor.as_bytes(), &bytes(&chunk.items()[1])]);
            }
        }
    }
    ask(connection, &[b"RENAME", b"{f}copy", b"f"]);
}

#[test]
#[ignore = "long"]
fn a_filter_forgets_no_item_and_keeps_its_rate_through_growth_and_copies() {
    let cluster = Cluster::start(1, &["--appendfsync", "no"]);
    let dice = &mut Dice::new(SEED);
    let connection = &mut cluster.nodes[0].connect();
    // The first two grow by several layers, and the pages of the last have gaps.
    for sizing in ["100", "400 EXPANSION 1", "3000 NONSCALING", "300000"] {
        let mut model = Model::default();
        ask(connection, &[b"DEL", b"f"]);
        ask(
            connection,
            &format!("BF.RESERVE f {ERROR_RATE} {sizing}").split(' ').map(str::as_bytes).collect::<Vec<_>>(),
        );
        for step in 0..60 {
            let command = ["BF.ADD f", "BF.MADD f", "BF.INSERT f NOCREATE ITEMS"][dice.below(3)];
            let count = if command == "BF.ADD f" { 1 } else { 1 + dice.below(90) };
            let [added, asked] = [(); 2].map(|()| (0..count).map(|_| dice.below(5000).to_string()).collect::<Vec<_>>());
            for (item, is_new) in added.iter().zip(flags(connection, command, &added)) {
                model.check(item, !is_new);
                model.added.insert(item.clone());
                model.count += usize::from(is_new);
            }
            if step % 10 == 9 {
                copy(connection, step / 10 % 3);
            }
            let known = flags(connection, if count == 1 { "BF.EXISTS f" } else { "BF.MEXISTS f" }, &asked);
            asked.iter().zip(known).for_each(|(item, is_known)| model.check(item, is_known));
            assert_eq!(ask(connection, &[b"BF.CARD", b"f"]).text(), model.count.to_string(), "{sizing}, step {step}");
        }
        assert!(!flags(connection, "BF.MEXISTS f", &Vec::from_iter(model.added)).contains(&false), "{sizing}");
        assert!(f64::from(model.mistakes) < 1.5 * ERROR_RATE * f64::from(model.trials), "{sizing}: {}", model.mistakes);
    }
}
