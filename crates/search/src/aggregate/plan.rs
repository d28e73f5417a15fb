//! Reads the words of `FT.AGGREGATE` into the request that the leaders run and the stages that the origin runs.

use super::aggregation::{Aggregation, Arrangement, CursorOptions, Stage};
use super::columns::{Columns, SCORE};
use super::error::AggregateError;
use super::expression::Expression;
use super::group::Grouping;
use super::limits::{EXPRESSION_BYTES, SORT_KEYS, STAGES};
use super::reducer::Reducer;
use super::value::Direction;
use crate::arguments::{Arguments, keyword};
use crate::error::echo;
use crate::{Definition, KeyType, Request, RowOptions, SearchError};

const CURSOR_COUNT_DEFAULT: usize = 1000;
/// Also the default. A longer time is shortened to this, as in Redis.
const CURSOR_IDLE_MS_MAX: u64 = 300_000;

pub(super) struct Planner<'a, 'w> {
    definition: &'w Definition,
    pub arguments: Arguments<'a, 'w>,
    pub options: RowOptions<'a>,
    cursor: Option<CursorOptions>,
    stages: Vec<Stage>,
    expressions_bytes: usize,
    /// The columns of the documents' rows.
    pub documents: Columns,
    /// The columns since the last `GROUPBY`, if there was one.
    groups: Option<Columns>,
    /// The position of the stage that `SORTBY` and `LIMIT` have shared since the last `GROUPBY`.
    arrangement: Option<usize>,
}

impl Aggregation {
    /// Reads the words after `FT.AGGREGATE name`.
    pub fn parse(definition: &Definition, words: &[&[u8]]) -> Result<Self, SearchError> {
        let mut arguments = Arguments(words);
        let options = RowOptions { query: arguments.value("FT.AGGREGATE")?, ..RowOptions::default() };
        let mut planner = Planner::new(definition, arguments, options);
        while let Some(word) = planner.arguments.next_word() {
            planner.read_clause(word)?;
        }
        if planner.options.with_scores {
            planner.documents.supply_score(SCORE)?;
        }
        let mut aggregation = planner.finish()?;
        // The groups need not send the rows that a leading LIMIT drops.
        if let Some(Stage::Arrange(Arrangement { keys, offset, count: Some(count) })) = aggregation.stages.first()
            && keys.is_empty()
        {
            aggregation.request.page.end = offset.saturating_add(*count);
        }
        Ok(aggregation)
    }
}

impl<'a, 'w> Planner<'a, 'w> {
    pub fn new(definition: &'w Definition, arguments: Arguments<'a, 'w>, options: RowOptions<'a>) -> Self {
        Self {
            definition,
            arguments,
            options,
            cursor: None,
            stages: Vec::new(),
            expressions_bytes: 0,
            documents: Columns::default(),
            groups: None,
            arrangement: None,
        }
    }

    pub fn read_clause(&mut self, word: &[u8]) -> Result<(), SearchError> {
        match keyword(word).as_str() {
            "ADDSCORES" => self.options.with_scores = true,
            "SCORER" => self.options.scorer = Some(self.arguments.value("SCORER")?),
            "TIMEOUT" => self.options.timeout_ms = Some(self.arguments.number("TIMEOUT")?),
            "WITHCURSOR" => self.read_cursor()?,
            "LOAD" => self.read_load()?,
            "GROUPBY" => self.read_grouping()?,
            "SORTBY" => self.read_sort()?,
            "LIMIT" => {
                let offset = self.arguments.number("LIMIT")?;
                let count = self.arguments.number("LIMIT")?;
                let arrangement = self.arrangement();
                arrangement.offset = offset;
                arrangement.count = Some(count);
            }
            "APPLY" => {
                let text = self.arguments.value("APPLY")?;
                let expression = self.expression(text)?;
                let name = if self.arguments.accept("AS") { self.arguments.value("AS")? } else { text };
                let column = self.groups.as_mut().unwrap_or(&mut self.documents).add_computed(name)?;
                self.stages.push(Stage::Apply { expression, column });
            }
            "FILTER" => {
                let text = self.arguments.value("FILTER")?;
                let expression = self.expression(text)?;
                self.stages.push(Stage::Filter(expression));
            }
            "WITHSCHEMA" | "WITHSORTKEYS" | "WITHSCORES" | "NOCONTENT" | "INKEYS" => {
                return Err(SearchError::Unsupported(format!("{} in FT.AGGREGATE", keyword(word))));
            }
            _ => self.options.parsing.read(word, &mut self.arguments)?,
        }
        STAGES.check(self.stages.len())
    }

    fn read_cursor(&mut self) -> Result<(), SearchError> {
        let mut cursor = CursorOptions { count: CURSOR_COUNT_DEFAULT, idle_ms_max: CURSOR_IDLE_MS_MAX };
        loop {
            if self.arguments.accept("COUNT") {
                let count = self.arguments.number("COUNT")?;
                cursor.count = if count == 0 { CURSOR_COUNT_DEFAULT } else { count };
            } else if self.arguments.accept("MAXIDLE") {
                // redis-py sends a fraction if its caller gave the seconds as one.
                let idle_ms = Some(self.arguments.number::<f64>("MAXIDLE")?).filter(|idle_ms| *idle_ms >= 1.0);
                let idle_ms = idle_ms.ok_or_else(|| bad("MAXIDLE", "a positive number"))?;
                cursor.idle_ms_max = CURSOR_IDLE_MS_MAX.min(idle_ms as u64);
            } else {
                self.cursor = Some(cursor);
                return Ok(());
            }
        }
    }

    fn read_load(&mut self) -> Result<(), SearchError> {
        if self.groups.is_some() {
            return Err(AggregateError::LoadAfterGroup.into());
        }
        if self.arguments.accept("*") {
            self.documents.loads_all = true;
            return Ok(());
        }
        let mut fields = Arguments(self.arguments.counted("LOAD")?);
        while let Some(field) = fields.next_word().map(without_at) {
            let name = if fields.accept("AS") { fields.value("AS")? } else { field };
            self.documents.load(self.definition, field, name)?;
        }
        Ok(())
    }

    fn read_grouping(&mut self) -> Result<(), SearchError> {
        let mut grouping = Grouping { key_columns: Vec::new(), reducers: Vec::new() };
        let mut columns = Columns::default();
        let mut add = |name: &[u8]| match columns.find(name) {
            Some(_) => Err(SearchError::DuplicateProperty(echo(name))),
            None => columns.add_computed(name),
        };
        for property in self.arguments.counted("GROUPBY")? {
            grouping.key_columns.push(self.resolve(without_at(property))?);
            add(without_at(property))?;
        }
        while self.arguments.accept("REDUCE") {
            let name = self.arguments.value("REDUCE")?;
            let words = self.arguments.counted("REDUCE")?;
            grouping.reducers.push(Reducer::parse(name, words, |property| self.resolve(without_at(property)))?);
            if self.arguments.accept("AS") {
                add(self.arguments.value("AS")?)?;
            } else {
                let words: Vec<_> = words.iter().copied().map(without_at).collect();
                add(&[b"__generated_alias", name, &words.join(&b',')].concat().to_ascii_lowercase())?;
            }
        }
        self.stages.push(Stage::Group(grouping));
        self.groups = Some(columns);
        self.arrangement = None;
        Ok(())
    }

    fn read_sort(&mut self) -> Result<(), SearchError> {
        let mut keys: Vec<(usize, Direction)> = Vec::new();
        for word in self.arguments.counted("SORTBY")? {
            match (Direction::parse(word), keys.last_mut()) {
                (Some(direction), Some(key)) => key.1 = direction,
                _ if word.starts_with(b"@") || word.starts_with(b"$") => {
                    SORT_KEYS.check(keys.len() + 1)?;
                    keys.push((self.resolve(without_at(word))?, Direction::Ascending));
                }
                _ => return Err(bad("SORTBY", "@property, ASC or DESC")),
            }
        }
        if keys.is_empty() {
            return Err(bad("SORTBY", "a property"));
        }
        // § An earlier LIMIT fixes the position of the sort, and a property that is computed later has no value there.
        let later = self.arrangement.map_or(&[][..], |position| &self.stages[position..]);
        let is_key = |column: &usize| keys.iter().any(|key| key.0 == *column);
        if later.iter().any(|stage| matches!(stage, Stage::Apply { column, .. } if is_key(column))) {
            return Err(bad("SORTBY", "no LIMIT before the APPLY of a sort key"));
        }
        let count: usize = if self.arguments.accept("MAX") { self.arguments.number("MAX")? } else { 0 };
        let arrangement = self.arrangement();
        if !arrangement.keys.is_empty() {
            return Err(AggregateError::SecondSort.into());
        }
        arrangement.keys = keys;
        if count > 0 {
            arrangement.count = Some(count);
        }
        Ok(())
    }

    /// As in Redis, `SORTBY` and `LIMIT` form one stage, in either order, unless a `GROUPBY` stands between them.
    pub fn arrangement(&mut self) -> &mut Arrangement {
        let position = *self.arrangement.get_or_insert_with(|| {
            self.stages.push(Stage::Arrange(Arrangement::default()));
            self.stages.len() - 1
        });
        let Stage::Arrange(arrangement) = &mut self.stages[position] else { unreachable!("it was put there") };
        arrangement
    }

    fn expression(&mut self, text: &[u8]) -> Result<Expression, SearchError> {
        self.expressions_bytes += text.len();
        EXPRESSION_BYTES.check(self.expressions_bytes)?;
        Expression::parse(text, &mut |name| self.resolve(name))
    }

    fn resolve(&mut self, name: &[u8]) -> Result<usize, SearchError> {
        match &self.groups {
            Some(columns) => columns.find(name).ok_or_else(|| AggregateError::PropertyNotInPipeline(echo(name)).into()),
            None => self.documents.find_or_load(self.definition, name),
        }
    }

    pub fn finish(self) -> Result<Aggregation, SearchError> {
        let Self { definition, mut options, cursor, stages, mut documents, groups, .. } = self;
        options.loads = documents.loads();
        options.loads_all = documents.loads_all;
        let has_any_field = options.loads_all && definition.key_type == KeyType::Hash;
        let request = Request::for_rows(definition, options)?;
        for name in request.distance_names() {
            documents.supply_distance(name)?;
        }
        if !has_any_field {
            documents.check_supplied()?;
        }
        let properties = groups.as_ref().unwrap_or(&documents).properties.clone();
        Ok(Aggregation { request, cursor, documents, stages, properties })
    }
}

fn without_at(property: &[u8]) -> &[u8] {
    property.strip_prefix(b"@").unwrap_or(property)
}

fn bad(option: &'static str, expected: &'static str) -> SearchError {
    AggregateError::BadArguments { option, expected }.into()
}
