//! A safe interface to Lua's stack, on Lua's C interface. Hot path.
//!
//! Through mlua, each string and table becomes a counted reference, and each allocation takes a protected call with two
//! new closures. That was 17 % of a node's time under BullMQ. Here values are read in place, and are built by lists of
//! [`Step`]s, with one protected call for a whole list. Miri cannot run Lua's C code, so check changes with valgrind.
//!
//! § A Lua error is a `longjmp`, and any Lua function that allocates may raise one. Only `replay` calls those, under
//! `lua_pcall`, and it owns nothing that needs dropping. Errors are raised after the caller's code has returned.
//!
//! § Reading allocates nothing, so the collector does not run and no table changes while a [`Value`] borrows its stack.
//! Code that is given a stack must not run Lua or make values through mlua, which would bypass that borrow.

#![allow(unsafe_code)]

use std::borrow::Cow;
use std::cell::Cell;
use std::ffi::c_int;
use std::marker::PhantomData;
use std::sync::Arc;

use mlua::ffi::{self, LUA_REGISTRYINDEX, lua_State};
use mlua::{Function, LightUserData, Lua, RegistryKey};
use parking_lot::Mutex;

/// The strings that stay in the registry, so that using them allocates nothing: the names for [`Table::field`], and a
/// message that `lua_pcall` makes outside its own protection.
const NAMES: [&str; 11] = [
    "err",
    "ok",
    "double",
    "big_number",
    "verbatim_string",
    "map",
    "set",
    "format",
    "string",
    "__is_cjson_array",
    "error in error handling",
];
/// Keys in the registry. mlua's own begin at -1 and go up. The keys of `NAMES` go down from the last one here.
const REPLAY: c_int = -2;
const HOOK_NATIVE: c_int = -3;
const HOOK_RAISE: c_int = -4;
const FIRST_NAME: c_int = -5;
/// Slots that one read may use: two tables, and one slot with which to release them.
const READ_SLOTS: c_int = 5;

/// The stack of one call: its arguments, then its results, then two slots for each [`Table`] that is being read.
pub(crate) struct Stack<'a> {
    state: *mut lua_State,
    /// The slot of the last argument, and of the last result.
    arguments_end: c_int,
    results_end: c_int,
    /// The last slot that is known to exist.
    capacity: Cell<c_int>,
    arguments: PhantomData<&'a [u8]>,
}

pub(crate) enum Value<'s> {
    Nil,
    /// `cjson.null`
    Null,
    Boolean(bool),
    Number(f64),
    String(&'s [u8]),
    Table(Table<'s>),
    /// A value of the type with this name.
    Other(&'static str),
}

/// A table that is read without its metamethods. It lies in `slot`, and the last key of its traversal in the next slot.
pub(crate) struct Table<'s> {
    stack: &'s Stack<'s>,
    slot: c_int,
}

/// A change to the results on a stack. Most steps push a value.
pub(crate) enum Step<'a> {
    Nil,
    Null,
    Boolean(bool),
    Number(f64),
    String(Cow<'a, [u8]>),
    /// A number as `tostring` writes it.
    Numeral(f64),
    Table {
        elements: usize,
        fields: usize,
    },
    Registered(Registered),
    /// Pops a value into this index of the table below it.
    SetElement(usize),
    /// Pops a value and its key into the table below them.
    SetField,
    /// Makes the first result the metatable of the last.
    SetMetatable,
    /// Pops a value into the place of the first result.
    ReplaceFirst,
    Pop,
    /// Runs a full garbage collection.
    Collect,
}

/// A value in Lua's registry, for as long as its key lives.
#[derive(Clone, Copy)]
pub(crate) struct Registered(c_int);

type Body = Box<dyn Fn(Stack<'_>) -> mlua::Result<()> + Send + Sync>;

/// Rust code that Lua calls.
struct Native {
    body: Body,
    /// The error of `body`, on its way to the mlua function that raises it.
    error: Mutex<Option<mlua::Error>>,
}

/// Prepares `lua` for everything else in this file.
pub(crate) fn install(lua: &Lua) -> mlua::Result<()> {
    // SAFETY: `exec_raw` protects the call, and a C function has twenty free slots.
    unsafe {
        lua.exec_raw((), |state| {
            ffi::lua_pushcfunction(state, replay);
            ffi::lua_rawseti_(state, LUA_REGISTRYINDEX, REPLAY);
            for (name, index) in NAMES.iter().zip(0..) {
                ffi::lua_pushlstring_(state, name.as_ptr().cast(), name.len());
                ffi::lua_rawseti_(state, LUA_REGISTRYINDEX, FIRST_NAME - index);
            }
        })
    }
}

/// A Lua function that returns the results that `body` leaves. Its errors are those of any mlua function.
pub(crate) fn function(
    lua: &Lua,
    body: impl Fn(Stack<'_>) -> mlua::Result<()> + Send + Sync + 'static,
) -> mlua::Result<Function> {
    let upvalues = Native::share(lua, Box::new(body))?;
    // SAFETY: `exec_raw` has pushed the two upvalues, and protects the call.
    unsafe { lua.exec_raw(upvalues, |state| ffi::lua_pushcclosure(state, enter_function, 2)) }
}

/// Calls `body` whenever a coroutine has executed another `instructions`.
pub(crate) fn set_hook(
    lua: &Lua,
    instructions: u16,
    body: impl Fn(Stack<'_>) -> mlua::Result<()> + Send + Sync + 'static,
) -> mlua::Result<()> {
    let values = Native::share(lua, Box::new(body))?;
    // SAFETY: `exec_raw` has pushed the two values, and protects the call.
    unsafe {
        lua.exec_raw(values, |state| {
            ffi::lua_rawseti_(state, LUA_REGISTRYINDEX, HOOK_RAISE);
            ffi::lua_rawseti_(state, LUA_REGISTRYINDEX, HOOK_NATIVE);
            ffi::lua_sethook(state, Some(enter_hook), ffi::LUA_MASKCOUNT, instructions.into());
        })
    }
}

/// Calls a Lua function. `push` leaves an error handler, the function and its arguments, and `read` gets the function's
/// first result. The inner error is the value that the function raised.
pub(crate) fn call(
    lua: &Lua,
    push: impl FnOnce(Stack<'_>) -> mlua::Result<()>,
    read: impl FnOnce(Value<'_>) -> mlua::Result<()>,
) -> mlua::Result<Result<(), mlua::Value>> {
    // SAFETY: mlua's lock keeps the state valid and ours. The call is protected, its operands are counted, and its
    // result takes the function's slot. `push` has left a free slot, which `pop` needs.
    lua.exec_raw_lua(|raw| unsafe {
        let state = raw.state();
        let base = ffi::lua_gettop(state);
        let outcome = push(Stack::new(state, 0)).and_then(|()| {
            let argument_count = ffi::lua_gettop(state) - base - 2;
            assert!(argument_count >= 0, "a call has a handler and a function");
            if ffi::lua_pcall(state, argument_count, 1, base + 1) != ffi::LUA_OK {
                return raw.pop().map(Err);
            }
            let stack = Stack::new(state, 0);
            read(stack.argument(stack.argument_count())?).map(Ok)
        });
        ffi::lua_settop(state, base);
        outcome
    })
}

impl<'a> Stack<'a> {
    /// Takes all values of the current frame as arguments. They must stay for `'a`, with `free` slots above them.
    unsafe fn new(state: *mut lua_State, free: c_int) -> Self {
        // SAFETY: the caller passes a valid state.
        let top = unsafe { ffi::lua_gettop(state) };
        Self { state, arguments_end: top, results_end: top, capacity: Cell::new(top + free), arguments: PhantomData }
    }

    pub(crate) fn argument_count(&self) -> usize {
        self.arguments_end as usize
    }

    /// Positions count from 1. An absent argument is nil.
    pub(crate) fn argument(&self, position: usize) -> mlua::Result<Value<'_>> {
        let Some(slot) = self.slot_of(position) else { return Ok(Value::Nil) };
        self.reserve(READ_SLOTS)?;
        // SAFETY: the slot holds an argument, and the stack has free slots.
        Ok(unsafe { self.read(slot) })
    }

    /// The argument if it is a number, or a string that spells one.
    pub(crate) fn number(&self, position: usize) -> Option<f64> {
        // SAFETY: the slot holds an argument.
        self.slot_of(position).and_then(|slot| unsafe { self.number_in(slot) })
    }

    /// The argument if it is a string. As in Lua's own functions, a number is replaced by its text.
    pub(crate) fn string(&mut self, position: usize) -> mlua::Result<Option<&'a [u8]>> {
        let Some(slot) = self.slot_of(position) else { return Ok(None) };
        // SAFETY: the slot holds an argument, and a string there is never replaced or popped during `'a`.
        unsafe {
            if ffi::lua_type(self.state, slot) == ffi::LUA_TNUMBER {
                self.apply(&[Step::Numeral(ffi::lua_tonumber(self.state, slot))])?;
                ffi::lua_replace(self.state, slot);
                self.results_end -= 1;
            }
            Ok((ffi::lua_type(self.state, slot) == ffi::LUA_TSTRING).then(|| bytes_in(self.state, slot)))
        }
    }

    /// The number that `tonumber` reads in `text`.
    pub(crate) fn parse_number(&mut self, text: &[u8]) -> mlua::Result<Option<f64>> {
        self.apply(&[Step::String(text.into())])?;
        // SAFETY: the string has just been pushed.
        let number = unsafe { self.number_in(-1) };
        self.apply(&[Step::Pop]).map(|()| number)
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        // SAFETY: these two requests only read a counter.
        let count = |request| unsafe { ffi::lua_gc(self.state, request, 0) } as usize;
        count(ffi::LUA_GCCOUNT) * 1024 + count(ffi::LUA_GCCOUNTB)
    }

    /// Only a finalizer can fail, at the stack's limit. The collector then finishes on its own.
    pub(crate) fn collect_garbage(&mut self) {
        // The results pass for arguments meanwhile, so that an error leaves them in place.
        let arguments_end = std::mem::replace(&mut self.arguments_end, self.results_end);
        let _ = self.apply(&[Step::Collect]);
        self.arguments_end = arguments_end;
    }

    /// Takes time in proportion to the steps and the results so far. After an error there are no results.
    pub(crate) fn apply(&mut self, steps: &[Step<'_>]) -> mlua::Result<()> {
        let state = self.state;
        // SAFETY: no table is being read. Two slots are reserved, and numbers and booleans need no allocation. `replay`
        // gets the results and `steps`, and returns the new results and three values that only make the stack grow.
        unsafe {
            ffi::lua_settop(state, self.results_end);
            self.reserve(2)?;
            match steps {
                [] => (),
                [Step::Number(number)] => ffi::lua_pushnumber(state, *number),
                [Step::Boolean(boolean)] => ffi::lua_pushboolean(state, c_int::from(*boolean)),
                _ => {
                    ffi::lua_rawgeti_(state, LUA_REGISTRYINDEX, REPLAY);
                    ffi::lua_insert(state, self.arguments_end + 1);
                    ffi::lua_pushlightuserdata(state, std::ptr::from_ref(&steps).cast_mut().cast());
                    let status = ffi::lua_pcall(state, self.results_end - self.arguments_end + 1, ffi::LUA_MULTRET, 0);
                    if status != ffi::LUA_OK {
                        self.results_end = self.arguments_end;
                        return Err(pop_error(state, status));
                    }
                    self.capacity.set(self.capacity.get().max(ffi::lua_gettop(state)));
                    ffi::lua_pop(state, 3);
                }
            }
            self.results_end = ffi::lua_gettop(state);
        }
        Ok(())
    }

    fn slot_of(&self, position: usize) -> Option<c_int> {
        (1..=self.argument_count()).contains(&position).then_some(position as c_int)
    }

    fn reserve(&self, slots: c_int) -> mlua::Result<()> {
        // SAFETY: the state is valid, and the `lua_checkstack` of lua-src reports a failed allocation by its result.
        unsafe {
            let needed = ffi::lua_gettop(self.state) + slots;
            if needed > self.capacity.get() {
                if ffi::lua_checkstack(self.state, slots) == 0 {
                    return Err(mlua::Error::StackError);
                }
                self.capacity.set(needed);
            }
        }
        Ok(())
    }

    /// `slot` must hold a value.
    unsafe fn number_in(&self, slot: c_int) -> Option<f64> {
        let mut is_number = 0;
        // SAFETY: the caller vouches for the slot, and the conversion leaves it as it is.
        let number = unsafe { ffi::lua_tonumberx(self.state, slot, &raw mut is_number) };
        (is_number != 0).then_some(number)
    }

    /// `slot` must hold a value, and two slots must be free.
    #[inline]
    unsafe fn read(&self, slot: c_int) -> Value<'_> {
        let state = self.state;
        // SAFETY: each accessor gets its own type, so none allocates. The collector does not run during the borrow.
        unsafe {
            match ffi::lua_type(state, slot) {
                ffi::LUA_TNIL => Value::Nil,
                ffi::LUA_TBOOLEAN => Value::Boolean(ffi::lua_toboolean(state, slot) != 0),
                ffi::LUA_TNUMBER => Value::Number(ffi::lua_tonumber(state, slot)),
                ffi::LUA_TSTRING => Value::String(bytes_in(state, slot)),
                ffi::LUA_TTABLE => {
                    ffi::lua_pushvalue(state, slot);
                    self.open_table()
                }
                ffi::LUA_TLIGHTUSERDATA if ffi::lua_touserdata(state, slot).is_null() => Value::Null,
                ffi::LUA_TFUNCTION => Value::Other("function"),
                ffi::LUA_TTHREAD => Value::Other("thread"),
                _ => Value::Other("userdata"),
            }
        }
    }

    /// Takes over the value that the caller has pushed. One slot must be free.
    #[inline]
    unsafe fn pop(&self) -> Value<'_> {
        // SAFETY: the top slot is the caller's, and `read` pushes only for a table.
        unsafe {
            if ffi::lua_type(self.state, -1) == ffi::LUA_TTABLE {
                return self.open_table();
            }
            let value = self.read(-1);
            ffi::lua_pop(self.state, 1);
            value
        }
    }

    /// Takes over the table that the caller has pushed. One slot must be free.
    unsafe fn open_table(&self) -> Value<'_> {
        // SAFETY: the caller has reserved a stack slot.
        unsafe {
            ffi::lua_pushnil(self.state);
            Value::Table(Table { stack: self, slot: ffi::lua_gettop(self.state) - 1 })
        }
    }
}

impl<'s> Table<'s> {
    /// What the operator `#` gives.
    pub(crate) fn length(&self) -> usize {
        // SAFETY: the slot holds the table.
        unsafe { ffi::lua_objlen(self.stack.state, self.slot) }
    }

    pub(crate) fn element(&self, index: usize) -> mlua::Result<Value<'s>> {
        let Ok(index) = c_int::try_from(index) else { return Ok(Value::Nil) };
        self.stack.reserve(READ_SLOTS)?;
        // SAFETY: the slot holds the table, and the stack has free slots.
        unsafe {
            ffi::lua_rawgeti_(self.stack.state, self.slot, index);
            Ok(self.stack.pop())
        }
    }

    /// `name` must be one of `NAMES`.
    #[inline]
    pub(crate) fn field(&self, name: &'static str) -> mlua::Result<Value<'s>> {
        let index = NAMES.iter().position(|known| *known == name).expect("the name is listed");
        self.stack.reserve(READ_SLOTS)?;
        // SAFETY: the slot holds the table, and the stack has free slots.
        unsafe {
            ffi::lua_rawgeti_(self.stack.state, LUA_REGISTRYINDEX, FIRST_NAME - index as c_int);
            ffi::lua_rawget_(self.stack.state, self.slot);
            Ok(self.stack.pop())
        }
    }

    pub(crate) fn metatable(&self) -> mlua::Result<Value<'s>> {
        self.stack.reserve(READ_SLOTS)?;
        // SAFETY: the slot holds the table, and the stack has free slots.
        unsafe {
            Ok(if ffi::lua_getmetatable(self.stack.state, self.slot) == 0 { Value::Nil } else { self.stack.pop() })
        }
    }

    /// The next key and its value, in the order of Lua's `next`. After `None` the traversal starts again.
    pub(crate) fn next_entry(&self) -> mlua::Result<Option<(Value<'s>, Value<'s>)>> {
        let state = self.stack.state;
        let key_slot = self.slot + 1;
        self.stack.reserve(READ_SLOTS)?;
        // SAFETY: the stack has free slots. `lua_next` raises no error, as its key is nil or came from this unchanged
        // table.
        unsafe {
            ffi::lua_pushvalue(state, key_slot);
            if ffi::lua_next(state, self.slot) == 0 {
                self.rewind();
                return Ok(None);
            }
            ffi::lua_insert(state, -2);
            ffi::lua_replace(state, key_slot);
            let value = self.stack.pop();
            Ok(Some((self.stack.read(key_slot), value)))
        }
    }

    /// Starts the traversal again.
    pub(crate) fn rewind(&self) {
        // SAFETY: every read leaves a free slot, and the key's slot is this table's.
        unsafe {
            ffi::lua_pushnil(self.stack.state);
            ffi::lua_replace(self.stack.state, self.slot + 1);
        }
    }
}

impl Drop for Table<'_> {
    /// Tables may be dropped in any order: a nil marks a pair of slots as unused until those above it are too.
    fn drop(&mut self) {
        let state = self.stack.state;
        // SAFETY: every read leaves a free slot. Only pairs of slots that no table owns any more are popped.
        unsafe {
            ffi::lua_pushnil(state);
            ffi::lua_replace(state, self.slot);
            while ffi::lua_gettop(state) > self.stack.results_end && ffi::lua_type(state, -2) == ffi::LUA_TNIL {
                ffi::lua_pop(state, 2);
            }
        }
    }
}

impl From<&RegistryKey> for Registered {
    fn from(key: &RegistryKey) -> Self {
        Self(key.id())
    }
}

impl Native {
    /// A pointer to a new `Native`, and the function that raises its errors. § That function owns the `Native`, so the
    /// pointer must be stored beside it.
    fn share(lua: &Lua, body: Body) -> mlua::Result<(LightUserData, Function)> {
        let native = Arc::new(Self { body, error: Mutex::new(None) });
        let pointer = LightUserData(Arc::as_ptr(&native).cast_mut().cast());
        Ok((pointer, lua.create_function(move |_, ()| native.error.lock().take().map_or(Ok(()), Err))?))
    }

    /// Returns the number of results, or `None` if there is an error to raise. `state` must have just called Rust.
    #[inline(never)]
    unsafe fn run(&self, state: *mut lua_State) -> Option<c_int> {
        // SAFETY: Lua gives functions and hooks this many free slots, and the stack cannot outlive `body`.
        unsafe {
            let base = ffi::lua_gettop(state);
            let Err(error) = (self.body)(Stack::new(state, ffi::LUA_MINSTACK)) else {
                return Some(ffi::lua_gettop(state) - base);
            };
            *self.error.lock() = Some(error);
            ffi::lua_settop(state, base);
            None
        }
    }
}

unsafe extern "C-unwind" fn enter_function(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this with the upvalues of `function`. The error leaves a frame that owns nothing.
    unsafe {
        if let Some(count) = (*ffi::lua_touserdata(state, ffi::lua_upvalueindex(1)).cast::<Native>()).run(state) {
            return count;
        }
        ffi::lua_pushvalue(state, ffi::lua_upvalueindex(2));
        ffi::lua_call(state, 0, 0);
        0
    }
}

unsafe extern "C-unwind" fn enter_hook(state: *mut lua_State, _: *mut ffi::lua_Debug) {
    // SAFETY: `set_hook` has filled the registry. The error leaves a frame that owns nothing.
    unsafe {
        ffi::lua_rawgeti_(state, LUA_REGISTRYINDEX, HOOK_NATIVE);
        let native = ffi::lua_touserdata(state, -1).cast::<Native>();
        ffi::lua_pop(state, 1);
        if (*native).run(state).is_none() {
            ffi::lua_rawgeti_(state, LUA_REGISTRYINDEX, HOOK_RAISE);
            ffi::lua_call(state, 0, 0);
        }
    }
}

/// Applies steps to the results so far. See [`Stack::apply`].
unsafe extern "C-unwind" fn replay(state: *mut lua_State) -> c_int {
    let size = |count: usize| c_int::try_from(count).unwrap_or(c_int::MAX);
    // SAFETY: only `apply` calls this, protected, and the steps outlive the call. Each step pushes at most one value,
    // and checks the values that it uses. An error leaves a frame that owns nothing.
    unsafe {
        let steps = *ffi::lua_touserdata(state, -1).cast::<&[Step<'_>]>();
        ffi::lua_pop(state, 1);
        // Results stay far below the limit of 8000 slots, so only the allocation can fail.
        if ffi::lua_checkstack(state, size(steps.len() + 3)) == 0 {
            ffi::lua_pushliteral(state, c"not enough memory");
            ffi::lua_error(state);
        }
        let has_table = |depth| ffi::lua_gettop(state) >= depth && ffi::lua_type(state, -depth) == ffi::LUA_TTABLE;
        for step in steps {
            match step {
                Step::Nil => ffi::lua_pushnil(state),
                Step::Null => ffi::lua_pushlightuserdata(state, std::ptr::null_mut()),
                Step::Boolean(boolean) => ffi::lua_pushboolean(state, c_int::from(*boolean)),
                Step::Number(number) => ffi::lua_pushnumber(state, *number),
                Step::String(bytes) => ffi::lua_pushlstring_(state, bytes.as_ptr().cast(), bytes.len()),
                Step::Numeral(number) => {
                    ffi::lua_pushnumber(state, *number);
                    ffi::lua_tostring(state, -1);
                }
                Step::Table { elements, fields } => ffi::lua_createtable(state, size(*elements), size(*fields)),
                Step::Registered(Registered(key)) => ffi::lua_rawgeti_(state, LUA_REGISTRYINDEX, *key),
                Step::SetElement(index) if has_table(2) => ffi::lua_rawseti_(state, -2, size(*index)),
                Step::SetField if has_table(3) => ffi::lua_rawset(state, -3),
                Step::SetMetatable if has_table(1) && ffi::lua_type(state, 1) == ffi::LUA_TTABLE => {
                    ffi::lua_pushvalue(state, 1);
                    ffi::lua_setmetatable(state, -2);
                }
                Step::ReplaceFirst if ffi::lua_gettop(state) > 1 => ffi::lua_replace(state, 1),
                Step::Pop if ffi::lua_gettop(state) > 0 => ffi::lua_pop(state, 1),
                Step::Collect => _ = ffi::lua_gc(state, ffi::LUA_GCCOLLECT, 0),
                Step::SetElement(_) | Step::SetField | Step::SetMetatable | Step::ReplaceFirst | Step::Pop => {
                    panic!("a step lacks its operands")
                }
            }
        }
        // `lua_checkstack` would refuse the caller these slots if it had thousands of arguments and results.
        ffi::lua_settop(state, ffi::lua_gettop(state) + 3);
        ffi::lua_gettop(state)
    }
}

/// `slot` must hold a string, which must stay alive for `'a`.
unsafe fn bytes_in<'a>(state: *mut lua_State, slot: c_int) -> &'a [u8] {
    let mut length = 0;
    // SAFETY: the caller vouches for the string. Lua never moves or changes one.
    unsafe { std::slice::from_raw_parts(ffi::lua_tolstring(state, slot, &raw mut length).cast(), length) }
}

/// Takes the error that `lua_pcall` has left for `status`.
unsafe fn pop_error(state: *mut lua_State, status: c_int) -> mlua::Error {
    // SAFETY: the error is on top, and is copied before it is popped.
    unsafe {
        let bytes = if ffi::lua_type(state, -1) == ffi::LUA_TSTRING { bytes_in(state, -1) } else { b"stack overflow" };
        let message = String::from_utf8_lossy(bytes).into_owned();
        ffi::lua_pop(state, 1);
        if status == ffi::LUA_ERRMEM { mlua::Error::MemoryError(message) } else { mlua::Error::RuntimeError(message) }
    }
}
