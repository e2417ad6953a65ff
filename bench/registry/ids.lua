-- For wrk: appends a random id to the URL. The argument is the highest id.
local highest, before, after

function init(arguments)
  highest = tonumber(arguments[1])
  before, after = wrk.format("GET", wrk.path .. "@"):match("(.*)@(.*)")
end

function request()
  return before .. math.random(highest) .. after
end
