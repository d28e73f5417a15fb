//! Puts the libraries into a Lua state, and restores their settings between scripts.

use mlua::{Lua, Table};

use super::export::Exporter;
use super::json::SharedSettings;
use super::{bit, json, msgpack, structs};

/// Sets `cjson`, `cmsgpack`, `struct` and `bit` in `globals`. The state's own globals must still be Lua's.
pub fn install(lua: &Lua, globals: &Table) -> mlua::Result<()> {
    let exporter = Exporter::new(lua)?;
    let settings = SharedSettings::default();
    globals.raw_set("cjson", json::library(lua, &exporter, &settings)?)?;
    lua.set_app_data(settings);
    globals.raw_set("cmsgpack", msgpack::library(lua, &exporter)?)?;
    globals.raw_set("struct", structs::library(lua, &exporter)?)?;
    globals.raw_set("bit", bit::library(lua, &exporter)?)
}

/// Restores the default settings of `cjson`. The engine calls this before each script: states are pooled, so a setting
/// that outlived its script would reach some later scripts and not others.
pub fn reset(lua: &Lua) {
    if let Some(settings) = lua.app_data_ref::<SharedSettings>() {
        settings.reset();
    }
}
