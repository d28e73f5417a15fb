//! The lines of the queries by label, and their options. The client's node and each leader parse the same words.

use kvorum_keyspace::types::time_series::{Aggregator, Direction};

use super::filter::Filter;
use super::shown::ShownLabels;
use crate::errors::{LabelError, WireError};
use crate::families::time_series::query::RangeQuery;
use crate::parse::{Argv, Keyword};
use crate::spec::{LabelCommand, commands};

commands! { [TimeSeries]
    "ts.queryindex" -2 [Readonly Noscript] node(Labels(LabelCommand::QueryIndex));
    "ts.mget"       -3 [Readonly Noscript] node(Labels(LabelCommand::Mget));
    "ts.mrange"     -4 [Readonly Noscript] node(Labels(LabelCommand::Mrange));
    "ts.mrevrange"  -4 [Readonly Noscript] node(Labels(LabelCommand::Mrevrange));
}

/// The limit on a query's words, which are sent to every group.
const QUERY_BYTES_MAX: usize = 2 << 20;
/// As in Redis.
const SELECTED_COUNT_MAX: usize = 50;
/// These keywords end the names behind SELECTED_LABELS.
const AFTER_SELECTED: &[&[u8]] = &[
    b"aggregation",
    b"align",
    b"count",
    b"filter",
    b"filter_by_ts",
    b"filter_by_value",
    b"groupby",
    b"latest",
    b"reduce",
    b"withlabels",
];

pub struct LabelQuery {
    pub(super) filter: Filter,
    pub(super) shown: Shown,
    pub(super) wanted: Wanted,
}

/// Which labels the reply has.
pub(super) enum Shown {
    All,
    /// Without SELECTED_LABELS there are no names.
    Named(Vec<Vec<u8>>),
}

/// What is read from each series.
pub(super) enum Wanted {
    Key,
    Last { is_latest: bool },
    Range(Box<RangeQuery>, Option<Grouping>),
}

/// GROUPBY and REDUCE.
pub(super) struct Grouping {
    pub label: Vec<u8>,
    pub reducer: Aggregator,
}

impl LabelQuery {
    pub fn parse(command: LabelCommand, args: Argv<'_>) -> Result<Self, WireError> {
        if args.clone().map(|word| word.len() + 1).sum::<usize>() > QUERY_BYTES_MAX {
            return Err(LabelError::Limit { what: "bytes in a query", max: QUERY_BYTES_MAX }.into());
        }
        match command {
            LabelCommand::QueryIndex => {
                Ok(Self { filter: Filter::parse(args)?, shown: Shown::Named(Vec::new()), wanted: Wanted::Key })
            }
            LabelCommand::Mget => Self::parse_get(args),
            LabelCommand::Mrange => Self::parse_range(args, Direction::Forward, "ts.mrange"),
            LabelCommand::Mrevrange => Self::parse_range(args, Direction::Backward, "ts.mrevrange"),
        }
    }

    pub(super) fn grouping(&self) -> Option<&Grouping> {
        if let Wanted::Range(_, grouping) = &self.wanted { grouping.as_ref() } else { None }
    }

    pub fn has_groups(&self) -> bool {
        self.grouping().is_some()
    }

    fn parse_get(mut args: Argv<'_>) -> Result<Self, WireError> {
        let mut is_latest = false;
        let shown = parse_options(&mut args, WireError::WrongArity("ts.mget"), |keyword, _| {
            is_latest |= keyword == b"latest";
            Ok(())
        })?;
        Ok(Self { filter: Filter::parse(args)?, shown, wanted: Wanted::Last { is_latest } })
    }

    fn parse_range(mut args: Argv<'_>, direction: Direction, name: &'static str) -> Result<Self, WireError> {
        let mut range = RangeQuery::parse_bounds(&mut args, direction)?;
        let shown =
            parse_options(&mut args, LabelError::NoFilter.into(), |keyword, args| range.parse_option(keyword, args))?;
        range.check()?;
        let expression_count = args.clone().take_while(|word| !word.eq_ignore_ascii_case(b"groupby")).count();
        if expression_count == 0 {
            return Err(LabelError::EmptyFilter.into());
        }
        let filter = Filter::parse(args.by_ref().take(expression_count))?;
        let grouping = match args.take(5).collect::<Vec<_>>()[..] {
            [] => None,
            [_, label, keyword, reducer] if keyword.eq_ignore_ascii_case(b"reduce") => {
                Some(Grouping { label: label.to_vec(), reducer: parse_reducer(reducer)? })
            }
            _ => return Err(WireError::WrongArity(name)),
        };
        if grouping.is_some() && range.aggregators().len() > 1 {
            return Err(LabelError::GroupsOfSeveralAggregators.into());
        }
        Ok(Self { filter, shown, wanted: Wanted::Range(Box::new(range), grouping) })
    }
}

/// Reads the options up to and including FILTER. `parse_other` gets the words that do not concern labels.
fn parse_options<'a>(
    args: &mut Argv<'a>,
    no_filter: WireError,
    mut parse_other: impl FnMut(&[u8], &mut Argv<'a>) -> Result<(), WireError>,
) -> Result<Shown, WireError> {
    let mut has_all = false;
    let mut names = Vec::new();
    while let Some(keyword) = args.keyword() {
        match keyword.as_bytes() {
            b"filter" if has_all && !names.is_empty() => return Err(LabelError::AllAndSelected.into()),
            b"filter" => return Ok(if has_all { Shown::All } else { Shown::Named(names) }),
            b"withlabels" => has_all = true,
            b"selected_labels" => names = parse_selected(args)?,
            b"groupby" if !args.clone().any(|word| word.eq_ignore_ascii_case(b"filter")) => break,
            b"groupby" => return Err(LabelError::GroupsBeforeFilter.into()),
            other => parse_other(other, args)?,
        }
    }
    Err(no_filter)
}

fn parse_selected(args: &mut Argv<'_>) -> Result<Vec<Vec<u8>>, LabelError> {
    match args.clone().take_while(|word| !AFTER_SELECTED.contains(&Keyword::new(word).as_bytes())).count() {
        0 => Err(LabelError::NoneSelected),
        count @ ..=SELECTED_COUNT_MAX => Ok(args.take(count).map(<[u8]>::to_vec).collect()),
        _ => Err(LabelError::TooManySelected),
    }
}

/// The samples that are reduced have one time, so the aggregators that depend on time or order are no reducers.
fn parse_reducer(word: &[u8]) -> Result<Aggregator, LabelError> {
    let is_reducer = |found: &Aggregator| !matches!(found, Aggregator::First | Aggregator::Last | Aggregator::Twa);
    Aggregator::of_name(word).filter(is_reducer).ok_or(LabelError::Reducer)
}

impl Shown {
    /// The labels of a reply. A selected name matches in any case, and has no value if the series lacks it.
    pub fn among<'a>(&self, labels: impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone) -> ShownLabels {
        match self {
            Self::All => ShownLabels::new(labels.map(|(name, value)| (name, Some(value)))),
            Self::Named(names) => {
                let find = |wanted: &[u8]| labels.clone().find(|(name, _)| name.eq_ignore_ascii_case(wanted));
                let found: Vec<_> = names
                    .iter()
                    .map(|wanted| find(wanted).map_or((&wanted[..], None), |(name, value)| (name, Some(value))))
                    .collect();
                ShownLabels::new(found.into_iter())
            }
        }
    }
}
