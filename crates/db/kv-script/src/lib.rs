//! Redis's Lua scripting environment.
