//! The commands that the swarm draws from: the differential test's families, and those in this folder.
//!
//! § Every command with keys has a template, so that a new command cannot be left out of the swarm.

mod further;
mod modules;
mod sized;

use std::collections::BTreeSet;

use kvorum_command::{Row, table};

pub use self::further::LIBRARY;
pub use self::sized::CUT;
use super::plan::Plan;
use crate::harness::oracle::Version;
use crate::harness::random::Random;
use crate::harness::random_commands::cases::{FAMILIES, Family, Pool, known_templates};
use crate::harness::random_commands::reply::Compare;
use crate::harness::random_commands::template::{Request, Templates};

/// The real oracles, in the order in which the differential test asks them.
const ORACLES: [Version; 3] = [Version::Valkey(9, 1), Version::Redis(7, 4), Version::Redis(8, 8)];
/// A blocking command finds nothing if the push before it was refused, so none may wait long.
const TIMEOUTS: Pool = ("timeout", &["0.001", "0.002", "0.01", "-1", "soon"]);

/// The commands of one family that a seed has drawn.
#[derive(Clone)]
pub struct Selection {
    pub family: &'static Family,
    pub pools: &'static [Pool],
    pub templates: Vec<(&'static str, Compare)>,
    /// False if the replies depend on the time or on other clients. The replicas must still agree.
    pub is_compared: bool,
    /// For the family that fills the memory limit: the template that adds data.
    pub filler: Option<&'static str>,
}

/// `oracle` is `None` for the lone node, which knows every command.
pub fn select(plan: &Plan, oracle: Option<Version>) -> Vec<Selection> {
    let mut random = plan.random("families");
    let own = own_families(&plan.load.value_bytes);
    let all = FAMILIES.iter().filter(|family| oracle.is_none_or(|oracle| is_checked_against(family, oracle)));
    let mut all: Vec<_> = all.chain(own).filter_map(|family| Selection::of(family, oracle)).collect();
    match plan.load.families.as_str() {
        "all" => {
            for selection in &mut all {
                // The first template of a family makes its keys.
                let drawn = (0..2).map(|_| random.pick(&selection.templates));
                selection.templates = drawn.chain([selection.templates[0]]).collect();
            }
        }
        "few" => {
            let compared: Vec<&str> = all.iter().filter(|one| one.is_compared).map(|one| one.family.name).collect();
            let mut names: Vec<&str> = (0..=random.below(3)).map(|_| random.pick(&compared)).collect();
            // These reach the code for large replies, for several groups and for expiry, which all commands share.
            names.extend(["bulk", "wide"].into_iter().filter(|_| random.below(2) == 0));
            names.extend((random.below(4) == 0).then_some("fleeting"));
            all.retain(|selection| names.contains(&selection.family.name));
        }
        names => all.retain(|selection| names.split(',').any(|name| name == selection.family.name)),
    }
    for selection in &mut all {
        selection.keep_commands(&plan.load.commands, &mut random);
    }
    all.retain(|selection| !selection.templates.is_empty());
    assert!(!all.is_empty(), "the oracle knows none of the chosen families and commands");
    all
}

/// The family of the client that fills the memory limit.
pub fn select_hoard(plan: &Plan, filled_bytes: usize) -> Selection {
    let (shape, element_bytes) = &plan.memory.hoard;
    let family = sized::hoard(shape, *element_bytes, filled_bytes, &plan.load.value_bytes);
    let templates: Vec<_> = all_templates(family);
    // A `volatile-*` policy evicts only keys with an expiry.
    let expiring = templates.iter().find(|(template, _)| plan.memory.policy.is_some() && template.contains(" PXAT "));
    let filler = Some(expiring.unwrap_or(&templates[0]).0);
    Selection { family, pools: family.pools, filler, templates, is_compared: !family.contents.is_empty() }
}

/// The row of a request, if it names a command.
pub fn row_of(request: &Request) -> Option<&'static Row> {
    let row = table::lookup(&request[0])?;
    if row.is_container() { table::subcommand(row, request.get(1)?) } else { Some(row) }
}

impl Selection {
    fn of(family: &'static Family, oracle: Option<Version>) -> Option<Self> {
        let templates = oracle.map_or_else(|| all_templates(family), |oracle| known_templates(family, oracle));
        if templates.is_empty() {
            return None;
        }
        let pools = [&[TIMEOUTS], family.pools].concat().leak();
        Some(Self { family, pools, templates, is_compared: !family.contents.is_empty(), filler: None })
    }

    fn keep_commands(&mut self, commands: &str, random: &mut Random) {
        let first = self.templates[0].0;
        let is_named = |part: &str| commands.split(',').any(|name| part.split(' ').next() == Some(name));
        self.templates.retain(|(template, _)| match commands {
            "all" => true,
            "half" => *template == first || random.below(2) == 0,
            _ => template.split(" ; ").all(is_named),
        });
    }
}

fn own_families(value_bytes: &[usize]) -> impl Iterator<Item = &'static Family> + use<> {
    further::FAMILIES.iter().chain(modules::FAMILIES).chain([&sized::WIDE, sized::bulk(value_bytes)])
}

fn all_templates(family: &Family) -> Vec<(&'static str, Compare)> {
    family.cases.iter().flat_map(|cases| cases.templates.iter().map(|template| (*template, cases.compare))).collect()
}

/// Whether the differential test runs the family against this oracle. Other oracles differ in corner cases.
fn is_checked_against(family: &Family, oracle: Version) -> bool {
    let first = |since| ORACLES.into_iter().find(|version| version.is_at_least_one_of(since));
    family.cases.iter().any(|cases| first(cases.since) == Some(oracle))
}

#[test]
fn every_command_with_keys_has_a_template() {
    let mut drawn: BTreeSet<&str> = super::companion::COMMANDS.into_iter().chain(["watch"]).collect();
    for family in FAMILIES.iter().chain(own_families(&[20])) {
        let mut templates = Templates { pools: family.pools, random: Random::new(1) };
        for part in all_templates(family).into_iter().flat_map(|(template, _)| template.split(" ; ")) {
            let start = part.split(' ').take(2).collect::<Vec<_>>().join(" ");
            drawn.extend(row_of(&templates.expand(&start, b"")).map(|row| row.name));
        }
    }
    let rows = table::rows_and_subcommands().filter(|row| !row.key_specs.is_empty());
    let missing: Vec<_> = rows.map(|row| row.name).filter(|name| !drawn.contains(name)).collect();
    assert!(missing.is_empty(), "add templates to tests/harness/random_commands or tests/swarm/families: {missing:?}");
}
