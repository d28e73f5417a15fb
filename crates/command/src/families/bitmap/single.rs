//! One bit at a time: SETBIT and GETBIT.

use kvorum_keyspace::Event;
use kvorum_protocol::Reply;

use crate::errors::WireError;
use crate::families::bitmap::field::Field;
use crate::parse::Argv;
use crate::spec::{Db, DbMut, Sizing, WorstCase, commands};

commands! { [Bitmap]
    "setbit" 4 [Write DenyOom] key(1, Update) edit(31, setbit) by_keys(setbit_worst_case) touches(Pieces(1))
        pads(setbit_padding);
    "getbit" 3 [Readonly Fast] key(1, Read) read(getbit);
}

fn setbit(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let bit = Field::parse_bit(args.word()?)?;
    let Ok(new @ (0 | 1)) = args.integer() else { return Err(WireError::BitValue) };
    let string = db.string(key)?;
    let old = bit.get(string.as_ref());
    let grows = string.is_none_or(|string| string.len() < bit.end_byte());
    bit.set(key, new, db)?;
    db.notify_if(grows || old != new, Event::Setbit, key);
    reply.integer(old);
    Ok(())
}

fn getbit(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let bit = Field::parse_bit(args.word()?)?;
    reply.integer(bit.get(db.string(key)?.as_ref()));
    Ok(())
}

fn setbit_padding(mut args: Argv<'_>) -> Option<usize> {
    Some(usize::try_from(args.integer().ok()?).ok()? / 8)
}

fn setbit_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let bit = u32::try_from(args.integer().ok()?).ok()?;
    Some(sizing.edit_string(key, u64::from(bit / 8) + 1, &[bit as usize / 8], 1))
}
