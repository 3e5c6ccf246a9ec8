# redis-rb configured for Sentinel.
#
# Arguments: the usual RESP ports of two nodes of a cluster.
# The first node is killed after the first check; then standard input is closed.

require "redis"

TRIES = 100
$stdout.sync = true

def check(name, holds)
  puts "#{holds ? 'ok' : 'FAIL'} #{name}"
  exit 1 unless holds
end

sentinels = ARGV.map { |port| { host: "127.0.0.1", port: port.to_i } }
client = Redis.new(url: "redis://any-name", sentinels: sentinels, role: :master)
check("it finds a master", client.set("sentinel:rb", "kept") == "OK" && client.info["tcp_port"] == ARGV[0])
$stdin.read
tries = 0
begin
  check("it reads after the loss of its node", client.get("sentinel:rb") == "kept")
rescue Redis::BaseError
  raise if (tries += 1) == TRIES

  sleep 0.1
  retry
end
check("from the next node", client.info["tcp_port"] == ARGV[1])
