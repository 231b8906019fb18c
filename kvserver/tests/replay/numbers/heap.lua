-- What Lua allocates, and in which order. Addresses, the order of keys and the price show it.
local function note_heap()
  lines[#lines + 1] = show_all({}, function() end, collectgarbage('count'), os.clock())
end

-- The size of Lua's buffer decides how many pieces a long string is made of.
for _, len in ipairs({1000, 1100, 8100, 8300, 20000}) do
  try('quote', function() return #('%q'):format(('x'):rep(len + random(9))) end)
  note_heap()
end
try('dump', function() return redis.sha1hex(string.dump(any_number)) end)

-- These messages are made of two new strings. The addresses of later ones show which came first.
for _, source in ipairs({'f(\n\n1', 'f{\n\n1'}) do
  try('syntax', loadstring, source)
  local kept = source:sub(2, 2)
  collectgarbage()
  for len = 1, 40 do lines[#lines + 1] = kept:rep(len % 8) .. tostring({}) end
  note_heap()
end

local keys = {}
for at = 1, 30 do keys[choose({{}, function() end, at / 7, any_of('ab\200\255', 5), at % 2 == 0})] = at end
for key, at in pairs(keys) do lines[#lines + 1] = show_all(key, at) end
return lines
