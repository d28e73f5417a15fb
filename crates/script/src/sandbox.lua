-- The globals of scripts, functions and libraries that are being loaded. Runs once in each interpreter.
--
-- § A script gets only what this file lists. No script can change what the next one sees: each shared table is reached
-- through an empty proxy, and the functions that ignore metatables are guarded.
-- § No function runs for long without polling the host. Lua code is polled by the instruction hook, but C code is not,
-- so a C function whose work is not bounded by the size of the heap is replaced or guarded.
--
-- Locals carry the names of the functions that they hold, because Lua quotes those names in error messages.

local stock, native, api, extensions = ...

local error, next, pairs, pcall, xpcall = stock.error, stock.next, stock.pairs, stock.pcall, stock.xpcall
local rawget, rawset, select, setmetatable = stock.rawget, stock.rawset, stock.select, stock.setmetatable
local tonumber, type, unpack, collectgarbage = stock.tonumber, stock.type, stock.unpack, stock.collectgarbage
local concat, insert, remove, sort = stock.table.concat, stock.table.insert, stock.table.remove, stock.table.sort
local byte, rep, sub = stock.string.byte, stock.string.rep, stock.string.sub
local lower, upper, reverse = stock.string.lower, stock.string.upper, stock.string.reverse
local create, resume = stock.coroutine.create, stock.coroutine.resume
local caught, spend, compile = native.caught, native.spend, native.compile
local check_heap, enclose, search, substitute = native.check_heap, native.enclose, native.search, native.substitute

local READ_ONLY = "Attempt to modify a readonly table"
-- Lua's C code keeps indexes in an int, and some of it overflows near the ends of that range.
local INDEX_MAX = 2 ^ 31 - 3
-- Elements that one table.insert or table.remove may move.
local SHIFT_MAX = 2 ^ 24
-- Elements or bytes from which a single call is worth a poll.
local LONG = 4096

local function pick(source, names)
  local picked = {}
  for name in stock.string.gmatch(names, "%S+") do
    picked[name] = stock.assert(source[name], name)
  end
  return picked
end

local function copy(source)
  local copied = {}
  for name, value in pairs(source) do
    copied[name] = value
  end
  return copied
end

local function expect(kind, value, position, name)
  if kind == "string" and type(value) == "number" then
    return value .. ""
  elseif type(value) ~= kind then
    error("bad argument #" .. position .. " to '" .. name .. "' (" .. kind .. " expected, got " .. type(value) .. ")")
  end
  return value
end

local base = pick(stock, "_VERSION assert error gcinfo getmetatable ipairs rawequal select tonumber tostring type")
local coroutine = pick(stock.coroutine, "running status yield")
local math = copy(stock.math)
local string = pick(stock.string, "byte char dump format len sub")
local table = pick(stock.table, "getn maxn setn")

math.random, math.randomseed = native.random, native.randomseed

-- Read-only tables ----------------------------------------------------------------------------------------------------

-- The table behind each proxy.
local contents = {}

local function refuse()
  error(READ_ONLY, 2)
end

-- What getmetatable shows of a proxy.
local hidden = {}

local function read_only(content, proxy, shown_metatable)
  proxy = proxy or {}
  local metatable = { __index = content, __newindex = refuse, __metatable = shown_metatable or hidden }
  contents[proxy] = content
  return setmetatable(proxy, metatable), metatable
end

read_only({}, hidden)

local function next_in(t, key)
  return next(contents[t] or t, key)
end

base.next = next_in

function base.pairs(t)
  if contents[t] then
    return next_in, t, nil
  end
  return pairs(t)
end

function base.rawget(t, ...)
  return rawget(contents[t] or t, ...)
end

function base.rawset(t, ...)
  if contents[t] then
    error(READ_ONLY, 0)
  end
  return rawset(t, ...)
end

function base.setmetatable(t, ...)
  if contents[t] then
    error(READ_ONLY, 0)
  end
  return setmetatable(t, ...)
end

-- Catching errors. `caught` raises a stop again. ----------------------------------------------------------------------

-- Protected calls and resumes that have begun and not succeeded. Each owes `caught` an error, so the engine can tell
-- whether a stop has overtaken an error on its way there.
local unsuccessful = 0

local function pack(...)
  return { n = select("#", ...), ... }
end

local function call_packed(...)
  return pack((...)(select(2, ...)))
end

-- Lua's pcall and xpcall push their status without making room for it. After some twenty results that fails an
-- assertion in debug builds and ends the process, so they never get more than one result here.
local function protected(...)
  unsuccessful = unsuccessful + 1
  local is_ok, result = pcall(call_packed, ...)
  if is_ok then
    unsuccessful = unsuccessful - 1
    return true, unpack(result, 1, result.n)
  end
  return false, result
end

local function checked(is_ok, ...)
  if is_ok then
    return true, ...
  end
  return false, caught((...))
end

-- As in Redis, pcall returns the text of an error table.
local function checked_as_text(is_ok, ...)
  if is_ok then
    return true, ...
  end
  local failure = caught((...))
  local text = type(failure) == "table" and rawget(failure, "err")
  return false, type(text) == "string" and text or failure
end

function base.pcall(...)
  return checked_as_text(protected(...))
end

-- § The handler runs after the stack has unwound. Lua's own xpcall would run it inside the hook that raised a stop,
-- where no hook can interrupt it.
local function handled(handler, is_ok, ...)
  if is_ok then
    return true, ...
  end
  local _, result = checked(protected(handler, (caught((...)))))
  return false, result
end

function base.xpcall(body, handler)
  return handled(handler, protected(body))
end

-- § Each coroutine counts its instructions from zero, so a tree of short ones would never reach the hook.
function coroutine.create(body)
  spend(128)
  return create(body)
end

-- § A coroutine runs inside `enclose`; see there.
local function resume_enclosed(thread, ...)
  expect("thread", thread, 1, "resume")
  local values = pack(...)
  unsuccessful = unsuccessful + 1
  enclose(function()
    values = pack(resume(thread, unpack(values, 1, values.n)))
  end)
  if values[1] then
    unsuccessful = unsuccessful - 1
  end
  return unpack(values, 1, values.n)
end

function coroutine.resume(...)
  return checked(resume_enclosed(...))
end

local function unwrapped(is_ok, ...)
  if is_ok then
    return ...
  end
  error(caught((...)), 0)
end

function coroutine.wrap(body)
  local thread = coroutine.create(body)
  return function(...)
    return unwrapped(resume_enclosed(thread, ...))
  end
end

-- Compiling and collecting --------------------------------------------------------------------------------------------

function base.loadstring(source, name)
  source = expect("string", source, 1, "loadstring")
  return compile(source, expect("string", name or source, 2, "loadstring"))
end

function base.load(read, name)
  expect("function", read, 1, "load")
  local pieces = {}
  while true do
    local is_ok, piece = checked(protected(read))
    if not is_ok then
      return nil, piece
    elseif piece == nil or piece == "" then
      return compile(concat(pieces), expect("string", name or "=(load)", 2, "load"))
    elseif type(piece) ~= "string" and type(piece) ~= "number" then
      return nil, "reader function must return a string"
    end
    pieces[#pieces + 1] = piece
  end
end

-- The collector's settings would outlive the script, so requests to change them are ignored.
function base.collectgarbage(option)
  if option == "count" then
    return collectgarbage(option)
  elseif option == "stop" or option == "restart" or option == "setpause" or option == "setstepmul" then
    return 0
  elseif option ~= nil and option ~= "collect" and option ~= "step" then
    error("bad argument #1 to 'collectgarbage' (invalid option)")
  end
  spend(LONG)
  return collectgarbage(option)
end

-- Tables --------------------------------------------------------------------------------------------------------------

-- A value that is no number passes, for the C function to refuse.
local function is_index(value)
  value = tonumber(value) or 0
  return value >= -INDEX_MAX and value <= INDEX_MAX
end

function base.unpack(t, first, last)
  -- Arguments count against the limit on results, so absent ones are not passed on.
  if first == nil and last == nil then
    return unpack(t)
  elseif type(t) == "table" then
    local count = (tonumber(last or #t) or 0) - (tonumber(first or 1) or 0)
    if count > SHIFT_MAX or not (is_index(first or 1) and is_index(last or 1)) then
      error("too many results to unpack")
    end
  end
  return unpack(t, first, last)
end

-- The length of a table with holes can be far larger than the table.
local function check_shift(t, position, name)
  local count = #expect("table", t, 1, name) - (tonumber(position) or #t)
  if count > SHIFT_MAX or not is_index(position) then
    error("bad argument #2 to '" .. name .. "' (position out of bounds)")
  elseif count > LONG then
    spend(count)
  end
end

function table.insert(t, ...)
  if contents[t] then
    error(READ_ONLY, 0)
  elseif select("#", ...) == 2 then
    check_shift(t, (...), "insert")
  end
  return insert(t, ...)
end

function table.remove(t, position)
  if position then
    check_shift(t, position, "remove")
  end
  return remove(t, position)
end

local function less(a, b)
  return a < b
end

-- Every comparison runs Lua code, and so the hook, even if `order` is a C function.
function table.sort(t, order)
  if order == nil then
    return sort(t, less)
  end
  expect("function", order, 2, "sort")
  return sort(t, function(a, b)
    return (order(a, b))
  end)
end

function table.foreach(t, visit)
  for key, value in next_in, expect("table", t, 1, "foreach") do
    local result = visit(key, value)
    if result ~= nil then
      return result
    end
  end
end

function table.foreachi(t, visit)
  for index = 1, #expect("table", t, 1, "foreachi") do
    local result = visit(index, rawget(t, index))
    if result ~= nil then
      return result
    end
  end
end

-- Strings -------------------------------------------------------------------------------------------------------------

local function counted(text)
  if #text > LONG then
    spend(#text)
  end
  return text
end

function table.concat(t, separator, first, last)
  return counted(concat(t, separator, first, last))
end

function string.lower(text)
  return counted(lower(text))
end

function string.upper(text)
  return counted(upper(text))
end

function string.reverse(text)
  return counted(reverse(text))
end

function string.rep(text, count)
  local times = tonumber(count)
  if times and text == "" then
    return ""
  elseif times and type(text) == "string" and #text * times > LONG then
    check_heap(#text * times)
    return counted(native.rep(text, times))
  end
  return counted(rep(text, count))
end

string.find, string.match = native.find, native.match

function string.gmatch(text, pattern)
  text, pattern = expect("string", text, 1, "gmatch"), expect("string", pattern, 2, "gmatch")
  local start = 1
  local function advance(first, last, ...)
    if first then
      start = (last < first and first or last) + 1
      return ...
    end
  end
  return function()
    return advance(search(text, pattern, start, false, false))
  end
end

string.gfind = string.gmatch

local function replacement_for(replace, first, last, ...)
  if not first then
    return
  elseif type(replace) == "table" then
    return first, last, replace[(...)]
  end
  return first, last, (replace(...))
end

-- Replacement by a function or table runs the script's code. The loop is in Lua so that errors pass unchanged.
function string.gsub(text, pattern, replace, count_max)
  if type(replace) ~= "function" and type(replace) ~= "table" then
    return substitute(text, pattern, replace, count_max)
  end
  text, pattern = expect("string", text, 1, "gsub"), expect("string", pattern, 2, "gsub")
  count_max = count_max == nil and #text + 1 or expect("number", tonumber(count_max) or count_max, 4, "gsub")
  local is_anchored, is_table = byte(pattern) == byte("^"), type(replace) == "table"
  local parts, count, start, copied = {}, 0, 1, 0
  while count + 1 <= count_max do
    local first, last, value = replacement_for(replace, search(text, pattern, start, true, is_table))
    if not first then
      break
    elseif type(value) == "string" or type(value) == "number" then
      parts[#parts + 1] = sub(text, copied + 1, first - 1)
      parts[#parts + 1] = value
      copied = last
    elseif value then
      error("invalid replacement value (a " .. type(value) .. ")")
    end
    count, start = count + 1, (last < first and first or last) + 1
    if is_anchored then
      break
    end
  end
  parts[#parts + 1] = sub(text, copied + 1)
  return counted(concat(parts)), count
end

-- The three sets of globals -------------------------------------------------------------------------------------------

local strict = {
  __index = function(_, name)
    name = (type(name) == "string" or type(name) == "number") and name or type(name)
    error("Script attempted to access nonexistent global variable '" .. name .. "'", 2)
  end,
}

local globals = {}
local _, globals_metatable = read_only({}, globals, (read_only({ __index = globals })))

base._G = globals
extensions.coroutine, extensions.math, extensions.string, extensions.table = coroutine, math, string, table
extensions.os = { clock = native.clock }
for name, library in pairs(extensions) do
  base[name] = read_only(library)
end

local string_metatable = stock.getmetatable("")
string_metatable.__index = string
string_metatable.__metatable = read_only({ __index = base.string })

local function globals_with(content, redis)
  content.redis = read_only(redis)
  content.server = content.redis
  return setmetatable(content, strict)
end

local script_api = copy(api)
function script_api.replicate_commands()
  return true
end
function script_api.breakpoint()
  return false
end
function script_api.debug() end

local library_api = pick(api, "log LOG_DEBUG LOG_VERBOSE LOG_NOTICE LOG_WARNING REDIS_VERSION REDIS_VERSION_NUM")
library_api.register_function = native.register_function

local script_globals = globals_with(copy(base), script_api)
local function_globals = globals_with(copy(base), api)
local library_globals = globals_with({}, setmetatable(library_api, strict))

-- Entry points --------------------------------------------------------------------------------------------------------

-- The engine calls these with `native.uncaught` as the error handler. None ends in a tail call, so that an error's
-- levels always count the same frames.

-- Scripts never see these values. Unlike nil, they let the fields keep their places in the table.
local function leave()
  script_globals.KEYS, script_globals.ARGV = false, false
  return unsuccessful
end

local function run_script(script, keys, args)
  globals_metatable.__index, contents[globals] = script_globals, script_globals
  script_globals.KEYS, script_globals.ARGV = keys, args
  local result = script()
  leave()
  return result
end

local function run_function(callback, keys, args)
  globals_metatable.__index, contents[globals] = function_globals, function_globals
  return (callback(keys, args))
end

local function run_library(chunk)
  globals_metatable.__index, contents[globals] = library_globals, library_globals
  chunk()
end

return globals, run_script, run_function, run_library, leave
