/* Kvorum's changes to Lua 5.1.5. build.rs names this file as LUA_USER_H, which lua.h includes. */
#include "integers.h"
#include "string_hash.h"
