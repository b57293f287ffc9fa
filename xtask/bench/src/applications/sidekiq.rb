# sidekiq.rb URL SECONDS THREADS,CHAINS: runs chains of jobs, each of which enqueues its successor.
# Prints the jobs per second, the p99 of their wait in milliseconds, and their total.

ENV["REDIS_URL"] = ARGV[0]
require "sidekiq/cli"

THREADS, CHAINS = ARGV[2].split(",").map { |number| Integer(number) }
SECONDS = Float(ARGV[1])
WAITS = Queue.new

class Link
  include Sidekiq::Worker

  def perform(submitted)
    WAITS << now - submitted
    Link.perform_async(now)
  end
end

def now
  Process.clock_gettime(Process::CLOCK_MONOTONIC)
end

def measure
  CHAINS.times { Link.perform_async(now) }
  sleep 1
  before, began = WAITS.size, now
  sleep SECONDS
  total, elapsed = WAITS.size, now - began
  waits = Array.new(total) { WAITS.pop }.drop(before).sort
  puts "#{waits.size / elapsed} #{1000 * waits[waits.size * 99 / 100]} #{total}"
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
Sidekiq::CLI.instance.parse(["--concurrency", THREADS.to_s, "--require", File.expand_path(__FILE__)])
Sidekiq::CLI.instance.run
