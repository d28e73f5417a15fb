//! `math.random` and `math.randomseed`. The generator is POSIX's `lrand48`, as in Redis, so a seeded script draws the
//! same numbers on both. A script that sets no seed gets a new one on each run.

use std::hash::{BuildHasher, RandomState};

use crate::failure::bad_argument;
use crate::sandbox::{Context, Exports};
use crate::stack::{Stack, Step};
use crate::strings::integer_argument;

const DRAW_MAX: u64 = i32::MAX as u64;

#[derive(Default)]
pub struct Random {
    /// `None` until the run seeds the generator or first draws from it.
    state: Option<u64>,
}

impl Random {
    pub fn start_run(&mut self) {
        self.state = None;
    }

    /// A number from 0 up to, but not including, 1.
    fn draw(&mut self) -> f64 {
        let state = self.state.get_or_insert_with(|| RandomState::new().hash_one(()));
        *state = state.wrapping_mul(0x5_DEEC_E66D).wrapping_add(11) & ((1 << 48) - 1);
        ((*state >> 17) % DRAW_MAX) as f64 / DRAW_MAX as f64
    }
}

pub fn export(native: &Exports<'_>) -> mlua::Result<()> {
    native.add_on_stack_with_context("random", |context, mut stack| {
        let number = random(context, &stack)?;
        stack.apply(&[Step::Number(number)])
    })?;
    native.add_on_stack_with_context("randomseed", |context, stack| {
        let seed = integer_argument(&stack, "randomseed", 1)? as u32;
        context.random.lock().state = Some(u64::from(seed) << 16 | 0x330E);
        Ok(())
    })
}

fn random(context: &Context, stack: &Stack<'_>) -> mlua::Result<f64> {
    let fraction = context.random.lock().draw();
    let bound = |index: usize| integer_argument(stack, "random", index + 1);
    let (low, high) = match stack.argument_count() {
        0 => return Ok(fraction),
        1 => (1, bound(0)?),
        2 => (bound(0)?, bound(1)?),
        _ => return Err(mlua::Error::runtime("wrong number of arguments")),
    };
    if low > high {
        return Err(bad_argument("random", stack.argument_count(), "interval is empty"));
    }
    Ok((fraction * (high as f64 - low as f64 + 1.0)).floor() + low as f64)
}
