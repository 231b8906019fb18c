-- Operators and the library `math`, at run time and between literals, which Lua's compiler folds.
for _ = 1, 8 do
  local a, b = any_number(), any_number()
  for _, operator in ipairs(OPERATORS) do
    try(operator.sign, operator.apply, a, b)
    try('folded', evaluate, ('(%.17g) %s (%.17g)'):format(a, operator.sign, b))
  end
  for _, name in ipairs(UNARY) do try(name, math[name], a) end
  for _, name in ipairs(BINARY) do try(name, math[name], a, b) end
  try('ldexp', math.ldexp, a, random(-1130, 1030))
end

-- The products exceed 2^53, so a fused multiplication gives another remainder.
local hash = random(1e9)
for at = 1, 50 do hash = (hash * 1103515245 + at) % 1000000007 end
try('hash', evaluate, hash .. ' * 1103515245 % 1000000007')

-- One power in about a thousand shows whether it was rounded as in the GNU C library.
local powers = {}
for at = 1, 200 do
  powers[at] = choose({
    random(2, 30) .. '^' .. random(-220, 220),
    random(1e6) / 1000 .. '^' .. random(-1e5, 1e5) / 1000,
    '1.000' .. random(1e9) .. '^' .. random(-1e6, 1e6),
  })
end
lines[#lines + 1] = show_all(evaluate(table.concat(powers, ',')))
return lines
