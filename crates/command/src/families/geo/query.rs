//! The arguments of GEOSEARCH, GEOSEARCHSTORE and the GEORADIUS commands.

use kvorum_keyspace::types::zset::SortedSet;

use crate::errors::{GeoError, WireError};
use crate::families::geo::area::{Area, Shape};
use crate::families::geo::point::{Point, Unit};
use crate::families::geo::polygon::Polygon;
use crate::parse::{Argv, Keyword, parse_double};

/// Which command's arguments these are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Search,
    SearchStore,
    Radius(Center),
    RadiusReadOnly(Center),
}

/// How a GEORADIUS command names its center.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Center {
    Point,
    Member,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    NearestFirst,
    FarthestFirst,
}

#[derive(Debug, Default)]
pub struct Query<'a> {
    /// How the center was given, and the center unless it is a member of a missing key.
    center: Option<(Center, Option<Point>)>,
    /// The member at the center.
    pub member: Option<&'a [u8]>,
    shape: Option<(Shape, Unit)>,
    pub order: Option<Order>,
    pub count: Option<usize>,
    /// Stop at the first `count` places found, which need not be the nearest.
    pub takes_any: bool,
    pub with_distance: bool,
    pub with_hash: bool,
    pub with_position: bool,
    /// The key behind the last STORE or STOREDIST of a GEORADIUS command.
    pub destination: Option<&'a [u8]>,
    pub stores_distance: bool,
}

/// Finds a member's score. `None` stands for a missing key.
type Source<'a> = Option<&'a dyn Fn(&[u8]) -> Option<f64>>;

impl<'a> Query<'a> {
    /// Parses the words behind the source key, which holds `source`.
    pub fn parse(args: Argv<'a>, form: Form, source: Option<&SortedSet>) -> Result<Self, WireError> {
        match source {
            Some(zset) => Self::parse_with(args, form, Some(&|member| zset.score(member))),
            None => Self::parse_with(args, form, None),
        }
    }

    /// Like [`Self::parse`], for a source in which the member at the center has this score.
    pub fn parse_around(args: Argv<'a>, form: Form, score: f64) -> Result<Self, WireError> {
        Self::parse_with(args, form, Some(&|_| Some(score)))
    }

    fn parse_with(mut args: Argv<'a>, form: Form, source: Source<'_>) -> Result<Self, WireError> {
        let mut query = Self::default();
        if let Form::Radius(center) | Form::RadiusReadOnly(center) = form {
            if query.parse_center(&mut args, center, source)?.is_some() {
                query.shape = Some(parse_circle(&mut args)?);
            } else {
                // Redis does not look at the radius and its unit then.
                args.nth(1);
            }
        }
        while let Some(keyword) = args.keyword() {
            query.parse_option(keyword, &mut args, form, source)?;
        }
        query.check(form)?;
        if query.count.is_some() && !query.takes_any {
            query.order.get_or_insert(Order::NearestFirst);
        }
        Ok(query)
    }

    /// `None` only if the source key is missing.
    pub fn area(&self) -> Option<Area> {
        let center = self.polygon().map(Polygon::center).or_else(|| self.center?.1)?;
        Some(Area { center, shape: self.shape.as_ref()?.0.clone() })
    }

    pub fn polygon(&self) -> Option<&Polygon> {
        if let Some((Shape::Polygon(polygon), _)) = &self.shape { Some(polygon) } else { None }
    }

    /// The unit of the distances that are returned or stored.
    pub fn unit(&self) -> Unit {
        self.shape.as_ref().map_or(Unit::METER, |(_, unit)| *unit)
    }

    /// How many values follow each member in the reply.
    pub fn detail_count(&self) -> usize {
        usize::from(self.with_distance) + usize::from(self.with_hash) + usize::from(self.with_position)
    }

    fn parse_option(
        &mut self,
        keyword: Keyword,
        args: &mut Argv<'a>,
        form: Form,
        source: Source<'_>,
    ) -> Result<(), WireError> {
        let is_search = matches!(form, Form::Search | Form::SearchStore);
        let takes_center =
            |center| is_search && self.polygon().is_none() && self.center.is_none_or(|(given, _)| given == center);
        match (keyword.as_bytes(), args.len()) {
            (b"withdist", _) => self.with_distance = true,
            (b"withhash", _) => self.with_hash = true,
            (b"withcoord", _) => self.with_position = true,
            (b"any", _) => self.takes_any = true,
            (b"asc", _) => self.order = Some(Order::NearestFirst),
            (b"desc", _) => self.order = Some(Order::FarthestFirst),
            (b"count", _) => {
                let count = usize::try_from(args.integer()?).ok().filter(|count| *count > 0);
                self.count = Some(count.ok_or(GeoError::CountNotPositive)?);
            }
            (word @ (b"store" | b"storedist"), _) if matches!(form, Form::Radius(_)) => {
                self.destination = Some(args.word()?);
                self.stores_distance = word == b"storedist";
            }
            (b"storedist", _) if form == Form::SearchStore => self.stores_distance = true,
            (b"frommember", _) if takes_center(Center::Member) => {
                self.parse_center(args, Center::Member, source)?;
            }
            (b"fromlonlat", 2..) if takes_center(Center::Point) => {
                self.parse_center(args, Center::Point, source)?;
            }
            (b"byradius", 2..) if is_search && matches!(self.shape, None | Some((Shape::Circle { .. }, _))) => {
                self.shape = Some(parse_circle(args)?);
            }
            (b"bybox", 3..) if is_search && matches!(self.shape, None | Some((Shape::Box { .. }, _))) => {
                self.shape = Some(parse_box(args)?);
            }
            (b"bypolygon", 2..)
                if is_search && self.center.is_none() && matches!(self.shape, None | Some((Shape::Polygon(_), _))) =>
            {
                self.shape = Some((Shape::Polygon(Polygon::parse(args)?), Unit::METER));
            }
            _ => return Err(WireError::Syntax),
        }
        Ok(())
    }

    fn parse_center(
        &mut self,
        args: &mut Argv<'a>,
        center: Center,
        source: Source<'_>,
    ) -> Result<Option<Point>, WireError> {
        let point = match center {
            Center::Point => Some(Point::parse(args)?),
            Center::Member => {
                let member = *self.member.insert(args.word()?);
                source.map(|score_of| score_of(member).ok_or(GeoError::NoSuchMember)).transpose()?.map(Point::of_score)
            }
        };
        self.center = Some((center, point));
        Ok(point)
    }

    fn check(&self, form: Form) -> Result<(), GeoError> {
        let search_name = match form {
            Form::Search => Some("GEOSEARCH"),
            Form::SearchStore => Some("GEOSEARCHSTORE"),
            Form::Radius(_) | Form::RadiusReadOnly(_) => None,
        };
        if self.detail_count() > 0 && (self.destination.is_some() || form == Form::SearchStore) {
            return Err(GeoError::StoreWithDetails(search_name.unwrap_or("STORE option in GEORADIUS")));
        }
        match search_name {
            Some(name) if self.center.is_none() && self.polygon().is_none() => Err(GeoError::NoCenter(name)),
            Some(name) if self.shape.is_none() => Err(GeoError::NoShape(name)),
            Some(_) | None if self.takes_any && self.count.is_none() => Err(GeoError::AnyWithoutCount),
            Some(_) | None => Ok(()),
        }
    }
}

/// The index of the word that [`Query::parse`] takes for the destination of a GEORADIUS command whose options are
/// `options`, counted from the first of them. § The two must agree, or the command would write to a key that it has not
/// locked. A valid request has no other option whose value could be spelt STORE.
pub fn destination_index<'a>(options: impl Iterator<Item = &'a [u8]>) -> Option<usize> {
    let mut words = options.enumerate();
    let mut destination = None;
    while let Some((_, word)) = words.next() {
        if matches!(Keyword::new(word).as_bytes(), b"store" | b"storedist") {
            destination = words.next().map(|(index, _)| index).or(destination);
        }
    }
    destination
}

fn parse_circle(args: &mut Argv<'_>) -> Result<(Shape, Unit), WireError> {
    let radius = parse_double(args.word()?).ok_or(GeoError::NotNumeric("radius"))?;
    if radius < 0.0 {
        return Err(GeoError::RadiusNegative.into());
    }
    let unit = Unit::parse(args.word()?)?;
    Ok((Shape::Circle { radius: radius * unit.meters }, unit))
}

fn parse_box(args: &mut Argv<'_>) -> Result<(Shape, Unit), WireError> {
    let width = parse_double(args.word()?).ok_or(GeoError::NotNumeric("width"))?;
    let height = parse_double(args.word()?).ok_or(GeoError::NotNumeric("height"))?;
    if width < 0.0 || height < 0.0 {
        return Err(GeoError::BoxNegative.into());
    }
    let unit = Unit::parse(args.word()?)?;
    Ok((Shape::Box { half_width: width * unit.meters / 2.0, half_height: height * unit.meters / 2.0 }, unit))
}
