-- Builds the globals that scripts see. It runs once, before any script.
--
-- Lua 5.1 has no read-only tables, so each shared table is an empty proxy for a hidden one.
-- Everything here is a local: the globals are replaced at the end.

local native, modules = ...
local check, describe, locate = native.check, native.describe, native.locate
local G, error, next, select, tonumber, type = _G, error, next, select, tonumber, type
local pcall, xpcall, rawset, setmetatable, unpack = pcall, xpcall, rawset, setmetatable, unpack
local concat, insert, remove, sort = table.concat, table.insert, table.remove, table.sort
local create, resume, rep, tostring = coroutine.create, coroutine.resume, string.rep, tostring
local collectgarbage = collectgarbage
local lower, reverse, upper = string.lower, string.reverse, string.upper

local READONLY = 'Attempt to modify a readonly table'
-- The longest range that a table function may walk in C, where no hook interrupts it.
local RANGE_MAX = 2 ^ 24
-- Longer tables are sorted with a comparison in Lua, so that the hook runs.
local SORT_IN_C_MAX = 64
-- The clock is read before a C function processes a longer string, which is a single instruction.
local UNCHECKED_BYTES_MAX = 2 ^ 16

local proxies = {}
-- `table.insert` has written past a proxy's metatable.
local is_tainted = false

local function refuse()
  error(READONLY, 2)
end

local hidden_metatable = setmetatable({}, { __newindex = refuse, __metatable = false })
proxies[hidden_metatable] = true

local function protect(proxy, target)
  local metatable = { __index = target, __newindex = refuse, __metatable = hidden_metatable }
  proxies[proxy] = true
  return setmetatable(proxy, metatable), metatable
end

local function strict(target)
  return setmetatable(target, {
    __index = function(_, name)
      error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
    end,
  })
end

local function copy(source, target)
  for name, value in next, source do
    target[name] = value
  end
  return target
end

-- The error that a script may see. Raises it again if the script is aborted.
local function caught(problem)
  check(problem == 'not enough memory')
  if type(problem) == 'userdata' then
    return describe(problem)
  end
  return problem
end

local function settle(ok, ...)
  if ok then
    return ok, ...
  end
  return ok, caught((...))
end

local function settle_as_text(ok, ...)
  if ok then
    return ok, ...
  end
  local problem = caught((...))
  if type(problem) == 'table' and type(problem.err) == 'string' then
    problem = problem.err
  end
  return ok, problem
end

local function rethrow(ok, ...)
  if ok then
    return ...
  end
  error(caught((...)), 0)
end

local function is_out_of_range(index)
  index = tonumber(index)
  return index and not (index >= -RANGE_MAX and index <= RANGE_MAX)
end

local function check_length(list)
  if type(list) == 'table' and #list > RANGE_MAX then
    error('table is too long', 3)
  end
end

local function less(a, b)
  return a < b
end

local env = { _G = G, _VERSION = _VERSION, loadstring = native.loadstring }
for _, name in ipairs {
  'assert', 'error', 'gcinfo', 'getmetatable', 'ipairs', 'next', 'pairs', 'rawequal', 'rawget',
  'select', 'tonumber', 'tostring', 'type',
} do
  env[name] = G[name]
end

function env.pcall(...)
  return settle_as_text(pcall(...))
end

-- Hooks are off in a handler that the hook's own error has called, so `caught` must come first.
function env.xpcall(body, handler)
  return settle(xpcall(body, function(problem)
    local ok, seen = pcall(caught, problem)
    if ok then
      return handler(seen)
    end
    return problem
  end))
end

function env.rawset(target, ...)
  if proxies[target] then
    error(READONLY, 2)
  end
  return rawset(target, ...)
end

function env.setmetatable(target, ...)
  if proxies[target] then
    error(READONLY, 2)
  end
  return setmetatable(target, ...)
end

-- The C function overflows on extreme ranges.
function env.unpack(list, ...)
  local first, last = ...
  if is_out_of_range(first) or is_out_of_range(last) then
    error('too many results to unpack', 2)
  end
  return unpack(list, ...)
end

-- The parser is not safe against a garbage collection inside a reader function.
function env.load(reader, name)
  local pieces = {}
  for piece in reader do
    if piece == '' then
      break
    end
    pieces[#pieces + 1] = piece
  end
  return env.loadstring(concat(pieces), name or '=(load)')
end

-- The collector's settings would outlive the script.
function env.collectgarbage(option, argument)
  check()
  if option == 'stop' or option == 'setpause' or option == 'setstepmul' then
    return 0
  end
  return collectgarbage(option, argument)
end

modules.coroutine = copy(coroutine, {})

-- Each coroutine counts its own instructions, so a tree of short ones would never reach the hook.
function modules.coroutine.resume(...)
  check()
  return settle(resume(...))
end

function modules.coroutine.wrap(body)
  local thread = create(body)
  return function(...)
    check()
    return rethrow(resume(thread, ...))
  end
end

modules.table = copy(table, {})

function modules.table.insert(list, ...)
  if proxies[list] then
    is_tainted = true
  end
  if select('#', ...) > 1 then
    check_length(list)
    if is_out_of_range((...)) then
      error("bad argument #2 to 'insert' (position out of bounds)", 2)
    end
  end
  return insert(list, ...)
end

function modules.table.remove(list, ...)
  check_length(list)
  return remove(list, ...)
end

function modules.table.sort(list, before)
  check_length(list)
  if type(list) ~= 'table' or #list <= SORT_IN_C_MAX then
    return sort(list, before)
  end
  return sort(list, before and function(a, b) return before(a, b) end or less)
end

function modules.table.foreachi(list, visit)
  for index = 1, #list do
    local result = visit(index, list[index])
    if result ~= nil then
      return result
    end
  end
end

modules.math = copy(modules.math, copy(math, {}))
modules.string = copy(modules.string, copy(string, {}))

local function check_if_long(text)
  if type(text) == 'string' and #text > UNCHECKED_BYTES_MAX then
    check()
  end
end

function modules.string.rep(text, count)
  if (tonumber(count or 0) or 0) > UNCHECKED_BYTES_MAX then
    check()
  end
  return rep(text, text == '' and 0 or count)
end

function modules.string.lower(...)
  check_if_long(...)
  return lower(...)
end

function modules.string.reverse(...)
  check_if_long(...)
  return reverse(...)
end

function modules.string.upper(...)
  check_if_long(...)
  return upper(...)
end

local string_metatable = getmetatable('')
string_metatable.__index = modules.string
string_metatable.__metatable = hidden_metatable

-- A library's top level sees only a part of `redis`.
local loading_env = strict { redis = protect({}, strict(modules.loading)) }
modules.loading = nil
for name, module in next, modules do
  env[name] = protect({}, module)
end

-- Valkey's name for the API.
env.server, loading_env.server = env.redis, loading_env.redis

for name in next, G do
  G[name] = nil
end
local _, globals = protect(G, strict(env))

local body, first, second

local function start()
  return (body(first, second))
end

local function start_without_arguments()
  return (body())
end

-- The modes of `Sandbox::run`.
local SCRIPT, FUNCTION, LIBRARY = 0, 1, 2

return function(mode, code, keys, arguments)
  body = code
  if mode == SCRIPT then
    env.KEYS, env.ARGV = keys, arguments
  else
    first, second = keys, arguments
  end
  globals.__index = mode == LIBRARY and loading_env or env
  local ok, result = xpcall(mode == FUNCTION and start or start_without_arguments, locate)
  body, first, second, env.KEYS, env.ARGV = nil, nil, nil, nil, nil
  if is_tainted then
    for proxy in next, proxies do
      for key in next, proxy do
        rawset(proxy, key, nil)
      end
    end
    is_tainted = false
  end
  return ok, result
end
