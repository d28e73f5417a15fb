//! Creating a series, and changing its settings and labels.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::time_series::TimeSeries;
use kvorum_protocol::Reply;

use super::options::{Options, as_module_error};
use crate::errors::{TimeSeriesError, WireError};
use crate::parse::Argv;
use crate::spec::{DbMut, commands};

commands! { [TimeSeries]
    "ts.create" -2 [Write DenyOom Fast] key(1, Create) write(560, ts_create) by_request(4, 2);
    "ts.alter"  -2 [Write DenyOom]      key(1, Edit)   write(561, ts_alter) by_request(4, 2);
}

fn ts_create(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let mut series = db.empty::<TimeSeries>();
    Options::new(args, "ts.create", db)?.apply(&mut series)?;
    if db.entry(key).is_some() {
        return Err(TimeSeriesError::Exists.into());
    }
    db.store(key, series, Event::TsCreate);
    reply.ok();
    Ok(())
}

fn ts_alter(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let options = Options::new(args, "ts.alter", db)?;
    options.check()?;
    let alter = |series: &mut TimeSeries| {
        if series.exists() { options.apply(series) } else { Err(TimeSeriesError::NotFound.into()) }
    };
    db.update(key, alter).map_err(as_module_error)?;
    db.note_new_labels(key);
    db.notify(Event::TsAlter, key);
    reply.ok();
    Ok(())
}
