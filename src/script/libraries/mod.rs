//! The Lua libraries that scripts expect of Redis: `cjson`, `cmsgpack`, `struct` and `bit`.

pub fn install(_: &mlua::Lua, _: &mlua::Table) -> mlua::Result<()> {
    Ok(())
}

pub fn reset(_: &mlua::Lua) {}
