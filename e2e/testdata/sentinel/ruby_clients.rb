# Sidekiq and redis-client as Sentinel clients. Arguments: sidekiq|redis-client CA_FILE PORT...
library, ca, *ports = ARGV
require library

$stdout.sync = true
login = { username: "alice", password: "secret" }
sentinels = ports.map { |port| { host: "127.0.0.1", port: port.to_i, **login } }
options = { url: "rediss://sessions/0", sentinels: sentinels, ssl: true, ssl_params: { ca_file: ca }, **login }
if library == "sidekiq"
  Redis.silence_deprecations = true
  Sidekiq.configure_client { |config| config.redis = options }
  call = ->(*args) { Sidekiq.redis { |redis| redis.call(*args) } }
else
  call = RedisClient.sentinel(**options).new_client.method(:call)
end

loop do
  sleep 0.1
  Sidekiq::Client.push("class" => "Report", "args" => []) if library == "sidekiq"
  call.("INCR", library)
  puts call.("CLIENT", "INFO")
rescue StandardError => e
  warn e.inspect
end
