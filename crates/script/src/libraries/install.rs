//! Puts the libraries into a Lua state.

use std::sync::Arc;

use mlua::{Lua, Table};

use super::export::Exporter;
use super::json::SharedSettings;
use super::{bit, json, msgpack, structs};
use crate::sandbox::Context;

/// Sets `cjson`, `cmsgpack`, `struct` and `bit` in `globals`, and returns the settings of `cjson`. The engine resets
/// those before each script: states are pooled, so a setting that outlived its script would reach some later scripts
/// and not others.
pub fn install(lua: &Lua, context: &Arc<Context>, globals: &Table) -> mlua::Result<SharedSettings> {
    let exporter = Exporter(Arc::clone(context));
    let settings = SharedSettings::default();
    globals.raw_set("cjson", json::library(lua, &exporter, &settings)?)?;
    globals.raw_set("cmsgpack", msgpack::library(lua, &exporter)?)?;
    globals.raw_set("struct", structs::library(lua, &exporter)?)?;
    globals.raw_set("bit", bit::library(lua, &exporter)?)?;
    Ok(settings)
}
