-- Numbers that become text.
for _ = 1, 100 do
  local width = choose({'', '', random(30), random(99)})
  local precision = choose({'', '.', '.' .. random(0, 6), '.' .. random(0, 20), '.' .. random(0, 99)})
  local conversion = any_of('cdiouxXeEffggGs', 1)
  local nines = tonumber(('9'):rep(random(8)) .. '.' .. any_of('459', random(3)))
  local value = choose({any_number(), any_number(), any_number(), nines, choose(EDGES)})
  try('format', string.format, '%' .. any_of('-+ #0', random(0, 3)) .. width .. precision .. conversion, value)
end

for _ = 1, 20 do
  local number = any_number()
  try('text', function() return number .. '', tostring(number), cjson.encode(number), redis.call('echo', number) end)
end
return lines
