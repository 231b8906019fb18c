-- The commands that compute with floating-point numbers, and their prices.
local function call(...)
  try('call', function(...) return cjson.encode(redis.pcall(...)), os.clock() end, ...)
end

local function any_score()
  return choose({('%.17g'):format(any_number()), ('%.17g'):format(any_number()), choose({'0', '-0', 'inf', '-inf'})})
end

redis.call('del', 'a', 'b', 'list', 'string', 'hash', 'few')
for _ = 1, 8 do
  call('zadd', 'a', any_score(), any_of('uvwxyz', 1))
  call('zincrby', 'b', any_score(), any_of('uvwxyz', 1))
  call('incrbyfloat', 'string', any_score())
  call('hincrbyfloat', 'hash', 'field', any_score())
  call('rpush', 'list', any_score())
end
for _, aggregate in ipairs({'sum', 'min', 'max'}) do
  for _, command in ipairs({'zunion', 'zinter'}) do
    call(command, 2, 'a', 'b', 'weights', any_score(), any_score(), 'aggregate', aggregate, 'withscores')
  end
end
call('zrangebyscore', 'a', any_score(), '(' .. any_score(), 'withscores')
call('sort', 'list')

local elements = {}
for at = 1, 300 do elements[at] = random(1e9) end
redis.pcall('pfadd', 'many', unpack(elements))
redis.pcall('pfadd', 'few', unpack(elements, 1, random(300)))
call('pfcount', 'few')
call('pfcount', 'many')
return lines
