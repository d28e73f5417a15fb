//! Generates the reference of the command line from the binary's `--help`.

use std::collections::{HashMap, HashSet};
use std::os::unix::process::CommandExt;
use std::process::Command;

use super::pages::{assert_current, escaped};
use crate::harness::KVORUM;

const INTRODUCTION: &str = "\
# Command line

This is the `--help` of every command. The flags of [`kvorum server`](#kvorum-server) are a node's settings;
[Configuration](../operate/configuration.md) shows the other ways to give them.
";
/// The name of an entry is indented by this much at most, and its description by more.
const NAME_INDENT_MAX: usize = 6;

/// A list of subcommands, arguments or flags: each name with its description.
struct Section {
    title: String,
    entries: Vec<(String, String)>,
}

#[derive(Default)]
struct Page {
    text: String,
    /// The command under which each table first appeared. Later commands link to it.
    tables: HashMap<String, String>,
    /// The rows of `kvorum server`, which `kvorum proxy` only names.
    server_rows: HashSet<String>,
}

fn help(command: &str) -> String {
    let mut program = Command::new(KVORUM);
    program.arg0("kvorum").env_clear().args(command.split(' ').skip(1)).arg("--help");
    let output = program.output().expect("the binary runs");
    assert!(output.status.success(), "{command}: {output:?}");
    String::from_utf8(output.stdout).expect("the help is UTF-8")
}

/// Divides the help below the usage line into its sections and the free text at its end.
fn sections(text: &str) -> (Vec<Section>, String) {
    let lines: Vec<_> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    let mut sections: Vec<Section> = Vec::new();
    for (index, line) in lines.iter().enumerate() {
        let words = line.trim_start();
        let indent = line.len() - words.len();
        if indent == 0 {
            let has_entries = lines.get(index + 1).is_some_and(|next| next.trim_start().starts_with(['-', '<', '[']));
            if !has_entries && words != "Commands:" {
                return (sections, text[text.rfind(line).expect("it is a line of the text")..].trim_end().to_owned());
            }
            sections.push(Section { title: words.trim_end_matches(':').to_owned(), entries: Vec::new() });
            continue;
        }
        let entries = &mut sections.last_mut().expect("a title comes first").entries;
        if indent <= NAME_INDENT_MAX {
            let (name, description) = words.split_once("  ").unwrap_or((words, ""));
            entries.push((name.to_owned(), description.to_owned()));
        } else if words != "Possible values:" {
            let value = words.strip_prefix("- ").and_then(|value| value.split_once(':'));
            let more = value.map_or_else(|| format!(" {words}"), |(name, rest)| format!("\n`{name}`:{rest}"));
            entries.last_mut().expect("a name comes first").1 += &more;
        }
    }
    (sections, String::new())
}

fn cell(description: &str) -> String {
    let lines = description.lines().map(|line| escaped(&line.split_whitespace().collect::<Vec<_>>().join(" ")));
    lines.collect::<Vec<_>>().join("<br>")
}

fn flag_row((name, description): &(String, String)) -> String {
    let description = cell(description);
    let (before, rest) = description.split_once(" [default: ").unwrap_or((&description, "]"));
    let (default, after) = rest.split_once(']').expect("the bracket is closed");
    format!("| {} | {before}{after} | {default} |\n", escaped(&format!("`{name}`")))
}

fn link(command: &str) -> String {
    format!("[`{command}`](#{})", command.replace(' ', "-"))
}

impl Page {
    /// Adds a command and then its subcommands.
    fn add(&mut self, command: &str) {
        let help = help(command);
        let (about, rest) = help.split_once("\n\nUsage: ").expect("a usage line");
        let (usage, rest) = rest.split_once("\n\n").expect("sections");
        self.text += &format!("\n## {command}\n\n{}\n\n```text\n{usage}\n```\n", escaped(about));
        let (sections, footer) = sections(rest);
        let mut subcommands = Vec::new();
        let mut same_flags = Vec::new();
        for Section { title, mut entries } in sections {
            entries.retain(|(name, _)| name != "help" && name != "-h, --help");
            if command == "kvorum server" {
                self.server_rows.extend(entries.iter().map(flag_row));
            } else if command == "kvorum proxy" {
                let same = entries.extract_if(.., |entry| self.server_rows.contains(&flag_row(entry)));
                same_flags.extend(same.map(|(name, _)| format!("`{}`", name.split(' ').next().expect("a name"))));
            }
            if title == "Commands" {
                self.text += "\n| Command | What it does |\n|---|---|\n";
                for (name, description) in entries {
                    let subcommand = format!("{command} {name}");
                    self.text += &format!("| {} | {} |\n", link(&subcommand), cell(&description));
                    subcommands.push(subcommand);
                }
            } else if !entries.is_empty() {
                let rows: String = entries.iter().map(flag_row).collect();
                let first = self.tables.entry(rows.clone()).or_insert_with(|| command.to_owned());
                self.text += &if first == command || entries.len() == 1 {
                    format!("\n| {title} | Meaning | Default |\n|---|---|---|\n{rows}")
                } else {
                    format!("\n{title}: as for {}.\n", link(first))
                };
            }
        }
        if !same_flags.is_empty() {
            self.text += &format!("\nAs for {}: {}.\n", link("kvorum server"), same_flags.join(", "));
        }
        if !footer.is_empty() {
            self.text += &format!("\n```text\n{footer}\n```\n");
        }
        subcommands.iter().for_each(|subcommand| self.add(subcommand));
    }
}

#[test]
fn the_page_of_the_command_line_is_current() {
    let mut page = Page::default();
    page.add("kvorum");
    assert_current("docs/reference/command-line.md", &format!("{INTRODUCTION}{}", page.text));
}
