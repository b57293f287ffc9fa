# redis-rb; failover.py describes the protocol.

require "redis"

WRITES = 1500
kind, ca, *ports = ARGV
tls = ca.empty? ? {} : { ssl: true, ssl_params: { ca_file: ca } }
timeout = Integer(ENV.fetch("TIMEOUT_SECONDS"))
limit = timeout.zero? ? {} : { timeout: timeout }
client =
  if kind.include?("sentinel")
    sentinels = ports.map { |port| { host: "127.0.0.1", port: Integer(port), **limit } }
    Redis.new(url: "redis://mymaster", sentinels: sentinels, role: :master, **tls, **limit)
  else
    Redis.new(cluster: ports.map { |port| "redis://127.0.0.1:#{port}" }, **tls, **limit)
  end

$stdout.sync = true
WRITES.times do
  sleep 0.1
  client.incr(ENV.fetch("KEY"))
  puts "ok"
rescue Redis::BaseError, OpenSSL::SSL::SSLError => error
  warn error.inspect
end
