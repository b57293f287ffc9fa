//! Builds Lua 5.1 with the string hash of `include/string_hash.h`.

use std::env;

#[expect(unsafe_code, reason = "`lua-src` takes compiler flags only from the environment")]
fn main() {
    println!("cargo::rerun-if-changed=include");
    let mut flags = env::var_os("CFLAGS").unwrap_or_default();
    flags.push(" -Iinclude -DLUA_USER_H=<string_hash.h>");
    // SAFETY: no other thread has started.
    unsafe { env::set_var("CFLAGS", flags) };
    let lua = lua_src::Build::new().build(lua_src::Lua51);
    println!("cargo::rustc-link-search=native={}", lua.lib_dir().display());
    for library in lua.libs() {
        // Its callers are in `mlua`, which the linker reads after this crate.
        println!("cargo::rustc-link-lib=static:+whole-archive={library}");
    }
}
