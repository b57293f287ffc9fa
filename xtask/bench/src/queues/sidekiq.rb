# sidekiq.rb URL SECONDS: runs chains of jobs, and prints the jobs per second and their total.

ENV["REDIS_URL"] = ARGV[0]
require "sidekiq/cli"

CHAINS = 200
SECONDS = Float(ARGV[1])
COMPLETED = Queue.new

class Link
  include Sidekiq::Worker

  def perform
    Link.perform_async
    COMPLETED << true
  end
end

def now
  Process.clock_gettime(Process::CLOCK_MONOTONIC)
end

def measure
  CHAINS.times { Link.perform_async }
  sleep 1
  before, began = COMPLETED.size, now
  sleep SECONDS
  puts "#{(COMPLETED.size - before) / (now - began)} #{COMPLETED.size}"
  $stdout.flush
  exit! 0
end

# Sidekiq 6 with redis-rb 4.8 would print two warnings for each job.
Redis.silence_deprecations = true if Redis.respond_to?(:silence_deprecations=)
Thread.abort_on_exception = true
Sidekiq.logger.level = Logger::WARN
Sidekiq.error_handlers << lambda do |error, _context|
  warn error.full_message
  exit! 1
end
Sidekiq.on(:startup) { Thread.new { measure } }
# The command line must name a file to load, and this one is loaded already.
$LOADED_FEATURES << File.expand_path(__FILE__)
Sidekiq::CLI.instance.parse(["--concurrency", "25", "--require", File.expand_path(__FILE__)])
Sidekiq::CLI.instance.run
