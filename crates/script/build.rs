//! Compiles Lua 5.1 from the `lua-src` crate, with the changes in `patches/lua/`.

const HEADER_FLAGS: &str = " -Ipatches/lua -DLUA_USER_H=<changes.h>";

fn main() {
    println!("cargo::rerun-if-changed=patches/lua");
    println!("cargo::rerun-if-env-changed=CFLAGS");
    let mut flags = std::env::var_os("CFLAGS").unwrap_or_default();
    flags.push(HEADER_FLAGS);
    #[allow(unsafe_code, reason = "lua-src takes compiler flags only from the environment")]
    // SAFETY: this process has no other thread.
    unsafe {
        std::env::set_var("CFLAGS", flags);
    }
    // Also in an unoptimised build, whose larger stack frames would overflow before Lua notices an endless recursion.
    let lua = lua_src::Build::new().opt_level("2").build(lua_src::Lua51);
    println!("cargo::rustc-link-search=native={}", lua.lib_dir().display());
    for library in lua.libs() {
        // The linker meets this crate before mlua, and would drop the parts of Lua that only mlua calls.
        println!("cargo::rustc-link-lib=static:+whole-archive={library}");
    }
}
