# Sidekiq. Arguments: worker|producer PORT.
require "sidekiq"

$stdout.sync = true
Redis.silence_deprecations = true
role, port = ARGV.shift(2)
ENV["REDIS_URL"] = "redis://127.0.0.1:#{port}/0"

class Report
  include Sidekiq::Worker

  def perform(n) = $stdout.write("done #{n}\n")
end

if role == "worker"
  require "sidekiq/cli"
  cli = Sidekiq::CLI.instance
  cli.parse(["--concurrency", "2", "--require", File.expand_path(__FILE__)])
  cli.run(boot_app: false)
else
  $stdin.each_line do |line|
    Report.perform_async(line.to_i)
  rescue Redis::BaseConnectionError
    sleep 0.2
    retry
  end
end
