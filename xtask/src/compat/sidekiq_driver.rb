# Sidekiq, with immediate and scheduled jobs; harness.py describes the protocol.

ENV["REDIS_URL"] = ENV.fetch("COMPAT_URL")
require "sidekiq/cli" if ARGV[0] == "work"
require "sidekiq"

def report(event)
  File.write(ENV.fetch("COMPAT_EVENTS"), "#{event}\n", mode: "a")
end

class Perform
  include Sidekiq::Worker

  def perform(job)
    report("done #{job}")
  end
end

def produce
  report("version #{Sidekiq::VERSION}")
  Integer(ENV.fetch("COMPAT_JOBS")).times do |job|
    job % 100 == 1 ? Perform.perform_in(0.5, job) : Perform.perform_async(job)
    report("acknowledged #{job}")
  rescue Redis::BaseError => error
    warn error.full_message
    report("error")
    sleep 0.1
    retry
  end
end

def work
  # The command line must name a file to load, and this one is loaded already.
  $LOADED_FEATURES << File.expand_path(__FILE__)
  Sidekiq.options[:poll_interval_average] = 1
  Sidekiq.on(:startup) { report("ready") }
  Sidekiq::CLI.instance.parse(["--concurrency", "5", "--require", File.expand_path(__FILE__)])
  Sidekiq::CLI.instance.run
end

ARGV[0] == "work" ? work : produce
