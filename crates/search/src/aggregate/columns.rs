//! Maps the names of properties to the columns of a row, and records what the leaders must load for them.
//!
//! Every `LOAD` and `APPLY` makes a new column, even for a name that exists, so no stage overwrites a value.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_runtime::collections::CollectTree;

use super::error::AggregateError;
use super::limits::{Meter, PROPERTIES};
use super::table::Record;
use super::value::{Value, parse_number};
use crate::error::echo;
use crate::execute::Match;
use crate::field::FieldKind;
use crate::tokens::fold_case;
use crate::{Definition, KeyType, Request, Row, SearchError};

pub(super) const KEY: &[u8] = b"__key";
pub(super) const SCORE: &[u8] = b"__score";

/// The columns before the first `GROUPBY`, or between two of them.
#[derive(Debug, Default)]
pub(super) struct Columns {
    sources: Vec<Source>,
    /// The name and the column of each property, in the order of the reply.
    pub properties: Vec<(Bytes, usize)>,
    /// Whether `LOAD *` has been read.
    pub loads_all: bool,
}

/// Turns the rows of a search into records.
pub(super) struct Reader<'a> {
    sources: &'a [Source],
    /// The names that are not among a record's other fields, with the columns that they fill.
    columns: BTreeMap<&'a [u8], Filled>,
    /// The same for each column of the request, so that a scan looks up no names.
    requested: Vec<(&'a Bytes, Option<Filled>)>,
}

/// The columns that one field fills.
type Filled = Vec<(usize, Reading)>;

#[derive(Debug, Clone)]
enum Source {
    Key,
    Score,
    /// A field that the leaders are asked to load.
    Loaded(Bytes, Reading),
    /// A field that only the query's distances or `LOAD *` can supply.
    Supplied(Bytes, Reading),
    Computed,
}

/// How the text of a row's field becomes a value.
#[derive(Debug, Clone, Copy)]
enum Reading {
    Text,
    LowerCase,
    Number,
    /// A number of single precision, which its twelve digits identify.
    Distance,
    UntypedJson,
}

impl Columns {
    pub fn find(&self, name: &[u8]) -> Option<usize> {
        self.properties.iter().find(|(known, _)| known == name).map(|(_, column)| *column)
    }

    /// Finds a property of the documents. A field of the schema is loaded when it is first named. As in Redis, it then
    /// has the form that it is sorted in, while `LOAD` gives it as it was written.
    pub fn find_or_load(&mut self, definition: &Definition, name: &[u8]) -> Result<usize, SearchError> {
        let is_folded = definition.field(name).is_some_and(|(_, field)| {
            field.sorts_in_lower_case(definition.key_type) && !(self.loads_all && field.identifier == name)
        });
        match self.find(name) {
            Some(column) => Ok(column),
            None if is_folded => self.add(name, Source::Loaded(Bytes::copy_from_slice(name), Reading::LowerCase)),
            None if name == KEY || definition.field(name).is_some() => self.load(definition, name, name),
            None => self.add(name, Source::Supplied(Bytes::copy_from_slice(name), Reading::Text)),
        }
    }

    /// `field` is a name in the schema, a hash field or a JSON path.
    pub fn load(&mut self, definition: &Definition, field: &[u8], name: &[u8]) -> Result<usize, SearchError> {
        let by_name = definition.field(field).map(|(_, known)| known);
        let known = by_name.or_else(|| definition.fields.iter().find(|known| known.identifier == field));
        let reading = match known {
            Some(known) if known.kind == FieldKind::Numeric => Reading::Number,
            None if definition.key_type == KeyType::Json => Reading::UntypedJson,
            Some(_) | None => Reading::Text,
        };
        self.add(name, if field == KEY { Source::Key } else { Source::Loaded(Bytes::copy_from_slice(field), reading) })
    }

    pub fn add_computed(&mut self, name: &[u8]) -> Result<usize, SearchError> {
        self.add(name, Source::Computed)
    }

    /// The fields that the leaders load, each once and under its own name.
    pub fn loads(&self) -> Vec<(Bytes, Bytes)> {
        let loaded = self.sources.iter().filter_map(|source| match source {
            Source::Loaded(field, _) => Some((field.clone(), field.clone())),
            Source::Key | Source::Score | Source::Supplied(..) | Source::Computed => None,
        });
        loaded.collect_tree::<BTreeMap<_, _>>().into_iter().collect()
    }

    pub fn supply_key(&mut self) -> Result<(), SearchError> {
        self.supply(KEY, Source::Key)
    }

    /// Adds the row's score under this name, which stages may have named already.
    pub fn supply_score(&mut self, name: &[u8]) -> Result<(), SearchError> {
        self.supply(name, Source::Score)
    }

    /// Gives the row's score to the stages that have named `__score`, and adds no column otherwise.
    pub fn offer_score(&mut self) {
        self.redirect(SCORE, &Source::Score);
    }

    /// Adds a number that the origin puts among a row's fields, which stages may have named already.
    pub fn supply_number(&mut self, name: &Bytes) -> Result<(), SearchError> {
        self.supply(name, Source::Supplied(name.clone(), Reading::Number))
    }

    /// Adds a distance that the query yields, which stages may have named already.
    pub fn supply_distance(&mut self, name: &Bytes) -> Result<(), SearchError> {
        self.supply(name, Source::Supplied(name.clone(), Reading::Distance))
    }

    /// Refuses the names that are neither loaded, nor in the schema, nor supplied by the query.
    pub fn check_supplied(&self) -> Result<(), SearchError> {
        for source in &self.sources {
            if let Source::Supplied(name, Reading::Text) = source {
                return Err(SearchError::UnknownProperty(echo(name)));
            }
        }
        Ok(())
    }

    pub fn width(&self) -> usize {
        self.sources.len()
    }

    pub fn reader<'a>(&'a self, request: &'a Request) -> Reader<'a> {
        let mut columns: BTreeMap<&[u8], Filled> =
            self.properties.iter().map(|(name, _)| (&name[..], Vec::new())).collect_tree();
        for (column, source) in self.sources.iter().enumerate() {
            if let Source::Loaded(field, reading) | Source::Supplied(field, reading) = source {
                columns.entry(field).or_default().push((column, *reading));
            }
        }
        let requested = request.columns.iter().map(|one| (&one.name, columns.get(&one.name[..]).cloned())).collect();
        Reader { sources: &self.sources, columns, requested }
    }

    /// Makes `source` the source of all columns that read `name`.
    fn redirect(&mut self, name: &[u8], source: &Source) {
        for known in &mut self.sources {
            if matches!(known, Source::Loaded(field, _) | Source::Supplied(field, _) if field == name) {
                *known = source.clone();
            }
        }
    }

    /// Like [`Self::redirect`], and shows the property first.
    fn supply(&mut self, name: &[u8], source: Source) -> Result<(), SearchError> {
        self.redirect(name, &source);
        if self.find(name).is_none() {
            self.add(name, source)?;
        }
        self.properties.sort_by_key(|(known, _)| known != name);
        Ok(())
    }

    fn add(&mut self, name: &[u8], source: Source) -> Result<usize, SearchError> {
        let column = self.sources.len();
        PROPERTIES.check(column + 1)?;
        if name.is_empty() {
            return Err(AggregateError::BadArguments { option: "FT.AGGREGATE", expected: "a property's name" }.into());
        }
        self.sources.push(source);
        match self.properties.iter_mut().find(|(known, _)| known == name) {
            Some(property) => property.1 = column,
            None => self.properties.push((Bytes::copy_from_slice(name), column)),
        }
        Ok(column)
    }
}

impl Reader<'_> {
    pub fn read_row(&self, row: Row, record: &mut Record, meter: &mut Meter<'_>) -> Result<(), SearchError> {
        meter.step(row.bytes())?;
        self.read(Match { key: &row.key, score: row.score, columns: &mut [], others: row.fields }, record, meter)
    }

    /// Replaces the contents of `record`, whose memory is used again.
    pub fn read(&self, found: Match<'_>, record: &mut Record, meter: &mut Meter<'_>) -> Result<(), SearchError> {
        let mut key = None;
        record.other_fields.clear();
        record.cells.clear();
        record.cells.reserve_exact(self.sources.len());
        record.cells.extend(self.sources.iter().map(|source| match source {
            Source::Key => Value::Text(key.get_or_insert_with(|| Bytes::copy_from_slice(found.key)).clone()),
            Source::Score => Value::Number(found.score),
            Source::Loaded(..) | Source::Supplied(..) | Source::Computed => Value::Missing,
        }));
        for ((name, filled), text) in self.requested.iter().zip(found.columns) {
            match (filled, text.take()) {
                (Some(filled), Some(text)) => fill(&mut record.cells, filled, text, meter)?,
                (None, Some(text)) => record.other_fields.push((Bytes::clone(name), text)),
                (_, None) => (),
            }
        }
        record.other_fields.reserve_exact(found.others.len());
        for (name, text) in found.others {
            match self.columns.get(&name[..]) {
                Some(filled) => fill(&mut record.cells, filled, text, meter)?,
                None => record.other_fields.push((name, text)),
            }
        }
        Ok(())
    }
}

#[inline]
fn fill(cells: &mut [Value], filled: &Filled, mut text: Bytes, meter: &mut Meter<'_>) -> Result<(), SearchError> {
    for (count, (column, reading)) in (1..).zip(filled) {
        // A distance comes first, and hides a document's field of the same name.
        if matches!(cells[*column], Value::Missing) {
            if matches!(reading, Reading::LowerCase) {
                meter.allocate(text.len())?;
            }
            meter.step(text.len())?;
            // The first clone of a value allocates.
            let text = if count == filled.len() { std::mem::take(&mut text) } else { text.clone() };
            cells[*column] = reading.value(text);
        }
    }
    Ok(())
}

impl Reading {
    fn value(self, text: Bytes) -> Value {
        let number = match self {
            Self::Text => None,
            Self::LowerCase => match fold_case(&text) {
                Cow::Owned(folded) => Some(Value::Text(folded.into())),
                Cow::Borrowed(_) => None,
            },
            Self::Number => parse_number(&text).map(Value::Number),
            Self::Distance => parse_number(&text).map(|number| Value::Number((number as f32).into())),
            Self::UntypedJson => serde_json::from_slice(&text).ok().map(|number| Value::Numeral(number, text.clone())),
        };
        number.unwrap_or(Value::Text(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reply::distance_text;

    #[test]
    fn stages_see_a_distance_unrounded() {
        let distance = 0.351_533_95_f32;
        let value = Reading::Distance.value(distance_text(distance).into());
        assert!(matches!(value, Value::Number(number) if number == f64::from(distance)));
    }
}
