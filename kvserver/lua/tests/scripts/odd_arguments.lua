-- Calls random library functions with random arguments, without end.
local random, functions = math.random, {}
for _, library in ipairs{_G, string, table, math, bit, cjson, cmsgpack, struct, redis, coroutine} do
  for name, value in pairs(library) do
    if type(value) == 'function' and name ~= 'setfenv' and name ~= 'randomseed' then
      functions[#functions + 1] = value
    end
  end
end
local letters = '%%%[]()^$*+-?.abcfsxiId!<>0129{}":,\\u\0\129\146\161\203\217\220\255'
local values = {0, 1, 2, -1, 0.5, 2^31, -2^31, 2^63, 1/0, 0/0, true, false, cjson.null, '', '1', _G, {}, {3, 1, 2},
  {a = {}}, function(...) return ... end, coroutine.create(function() end)}
local function value()
  local kind = random(10)
  if kind <= 5 then return values[random(#values + 1)] end
  if kind == 6 then return functions[random(#functions)] end
  local text = ''
  for _ = 1, random(5) do
    local at = random(#letters)
    text = text .. letters:sub(at, at)
  end
  return text
end
while true do
  local _, result = pcall(functions[random(#functions)], unpack({value(), value(), value(), value()}, 1, random(0, 4)))
  values[random(22, 24)] = result
  redis.call('ping')
end
